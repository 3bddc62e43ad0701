package quokka

// The types in this file are not exported, so that they cannot collide with generated names.
// types.go gives them a name for each entity type.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// A stored entity is one that a query or a lookup found.
type stored[State any] struct {
	EntityID    string    `json:"entity_id"`
	Version     int64     `json:"version"`
	State       State     `json:"state"`
	CommittedAt time.Time `json:"committed_at"`
}

// entities is the handle of an entity type as a whole.
type entities[State any] struct {
	client *Client
	path   string
}

// Lookup returns the entity that has this value in the unique constraint of this name, or nil.
func (e entities[State]) Lookup(
	ctx context.Context, name string, value any,
) (*stored[State], error) {
	encoded, err := json.Marshal(plain(reflect.ValueOf(&value).Elem()))
	if err != nil {
		return nil, fmt.Errorf("quokka: the value of %s: %w", name, err)
	}
	text := string(encoded)
	if text == "null" {
		return nil, errors.New("quokka: nil is not a unique value")
	}
	// A string is sent without its quotes.
	isText := json.Unmarshal(encoded, &text) == nil
	parameters := []Parameter{{name: "unique." + name, value: text}}
	found, err := Query[stored[State]]{e.client, e.path, "entities", parameters}.All(ctx)
	switch {
	case len(found) == 0:
		return nil, err
	case isText:
		// The holder of the string "7" comes before that of the number 7.
		return &found[0], nil
	}
	return &found[len(found)-1], nil
}

// queryable is the handle of an entity type that exports query.
type queryable[State, Fields any] struct{ entities[State] }

// Query builds a query for the entities that match all parameters. It sends no request.
func (e queryable[State, Fields]) Query(parameters ...Parameter) Query[stored[State]] {
	isListing := true
	for _, one := range parameters {
		isListing = isListing && (one.name == "" || one.name == "limit" || one.name == "min")
	}
	if isListing {
		// Without a filter or an order, the server would list ids instead.
		parameters = append([]Parameter{{name: "order", value: "entity_id"}}, parameters...)
	}
	return Query[stored[State]]{e.client, e.path, "entities", parameters}
}

// Groups builds a query for aggregates of the matching entities. Without [Column.By], all entities
// form one group.
func (e queryable[State, Fields]) Groups(parameters ...Parameter) Query[ViewGroup[Fields]] {
	return groupsOf[Fields](e.client, e.path, parameters)
}

// Field names any field of the state, such as "maker.city". Groups have its values in Others,
// unless the field is known.
func (e queryable[State, Fields]) Field(path string) Column[any] {
	return Column[any]{"$." + strings.TrimPrefix(path, "$.")}
}
