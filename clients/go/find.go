package quokka

// The types in this file are not exported, so that they cannot collide with generated names.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// A resultPage is one page of results.
type resultPage[Item any] struct {
	Items []Item
	// Facets has the most frequent values among all matches, by field.
	Facets map[string][]struct {
		Value any
		Count int64
	}
	// Warnings say why the result may not be what the query meant.
	Warnings []struct{ Code, Field, Message string }
	// Next is the cursor of the next page. It is empty after the last.
	Next string
}

// operator returns a filter as JSON, or "" if JSON cannot express its operand.
func (c Column[Value]) operator(name string, operand any) string {
	text, _ := json.Marshal(map[string]any{c.name: map[string]any{name: operand}})
	return string(text)
}

func inBody(where string) Parameter {
	return Parameter{name: "where", isFilter: true, where: where, needsBody: true}
}

// HasAll matches rows in which the field is an array with all of these values.
func (c Column[Value]) HasAll(values ...Value) Parameter {
	return inBody(c.operator("$all", append([]Value{}, values...)))
}

// Matches applies an operator of MongoDB, such as "$size" or "$elemMatch", without a type check.
func (c Column[Value]) Matches(operator string, operand any) Parameter {
	return inBody(c.operator(operator, operand))
}

// Facet counts the values of the field among all matches. [Query.Page] returns the counts.
func (c Column[Value]) Facet() Parameter {
	return Parameter{name: "facets", value: c.name, needsBody: true}
}

func combined(operator string, filters []Parameter) Parameter {
	all := make([]string, len(filters))
	for index, filter := range filters {
		if all[index] = filter.where; filter.where == "" {
			return inBody("")
		}
	}
	return inBody(`{"` + operator + `":[` + strings.Join(all, ",") + "]}")
}

// Or matches rows that match at least one of these filters.
func (p Parameter) Or(others ...Parameter) Parameter {
	return combined("$or", append([]Parameter{p}, others...))
}

// And matches rows that match all of these filters.
func (p Parameter) And(others ...Parameter) Parameter {
	return combined("$and", append([]Parameter{p}, others...))
}

// Not matches rows that do not match this filter.
func (p Parameter) Not() Parameter { return combined("$nor", []Parameter{p}) }

func (q Query[Item]) needsBody() bool {
	for _, parameter := range q.parameters {
		if parameter.needsBody {
			return true
		}
	}
	return false
}

// request builds a GET, or POST /v1/find if a parameter needs it.
func (q Query[Item]) request(cursor string) (request, error) {
	parameters := append([]Parameter{}, q.parameters...)
	if cursor != "" {
		parameters = append(parameters, Parameter{name: "cursor", value: cursor})
	}
	if !q.needsBody() {
		return request{path: q.path + queryOf(parameters)}, nil
	}
	body, filters := map[string]any{}, []Parameter{inBody("{}")}
	target := "view"
	if strings.HasPrefix(q.path, "/v1/entities/") {
		target = "type"
	}
	body[target] = q.path[strings.LastIndex(q.path, "/")+1:]
	for _, one := range parameters {
		switch values, _ := body[one.name].([]string); {
		case one.isFilter:
			filters = append(filters, one)
		case one.name != "":
			body[one.name] = append(values, one.value)
		}
	}
	where := combined("$and", filters).where
	if where == "" {
		return request{}, errors.New("quokka: only filters can be combined, and not Prefix or NaN")
	}
	body["where"] = json.RawMessage(where)
	text, err := json.Marshal(body)
	header := http.Header{"Content-Type": {"application/json"}}
	return request{path: "/v1/find", header: header, body: text}, err
}

// Page returns the page after a cursor, or the first one if the cursor is empty.
func (q Query[Item]) Page(ctx context.Context, cursor string) (found resultPage[Item], err error) {
	if canMatch, err := q.check(); !canMatch {
		return found, err
	}
	req, err := q.request(cursor)
	if err != nil {
		return found, err
	}
	var items []json.RawMessage
	read := func(got reply) error {
		var lists struct{ Documents, Entities, Groups []json.RawMessage }
		found = resultPage[Item]{}
		err := decode(got.body, &lists)
		if err == nil {
			err = decode(got.body, &found)
		}
		switch items = lists.Documents; q.list {
		case "entities":
			items = lists.Entities
		case "groups":
			items = lists.Groups
		}
		if err == nil && items == nil {
			return errors.New("not a page of results")
		}
		return err
	}
	if err := q.client.run(ctx, req, &call{read: read}); err != nil {
		return found, err
	}
	found.Items = make([]Item, len(items))
	for index, text := range items {
		if err := decode(text, &found.Items[index]); err != nil {
			return found, fmt.Errorf("quokka: the response does not match the generated types: %w", err)
		}
	}
	return found, nil
}
