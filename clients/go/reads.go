package quokka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// A Snapshot is an entity at one version.
type Snapshot[State any] struct {
	Version int64 `json:"version"`
	State   State `json:"state"`
}

// find reads what may not be there, which the 404 with this code says.
func find[Found any](
	ctx context.Context, c *Client, path, codeOfNone string, read func([]byte) (Found, error),
) (*Found, error) {
	var found Found
	err := c.run(ctx, request{path: path}, &call{read: func(got reply) (err error) {
		found, err = read(got.body)
		return err
	}})
	var refused *Refused
	if errors.As(err, &refused) && refused.Status == 404 && refused.Code == codeOfNone {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &found, nil
}

func get[State any](ctx context.Context, of entity) (*Snapshot[State], error) {
	if of.id == "" {
		return nil, errors.New("quokka: the entity id is empty")
	}
	read := func(body []byte) (found Snapshot[State], err error) {
		var told Snapshot[json.RawMessage]
		if err := json.Unmarshal(body, &told); err != nil {
			return found, err
		}
		if told.State == nil {
			return found, errors.New("it has no state")
		}
		found.Version = told.Version
		err = decode(told.State, &found.State)
		return found, err
	}
	return find(ctx, of.client, entityPath(of.entityType, of.id), "entity-not-found", read)
}

// A Parameter says what a view is asked for. Most are made by a [Column].
type Parameter struct {
	name, value string
	// No document can fit, which the server has no words for.
	excludesAll bool
	isForGroups bool
}

// Min waits until the view holds what happened up to the token of an answer, a bundle or a page.
func Min(token string) Parameter {
	if token == "" {
		return Parameter{}
	}
	return Parameter{name: "min", value: token}
}

// Search finds the documents that have all of these words.
func Search(words string) Parameter {
	return Parameter{name: "q", value: words}
}

// PageSize says how many documents are fetched at once: up to 1,000, else 100.
func PageSize(documents int) Parameter {
	return Parameter{name: "limit", value: strconv.Itoa(documents)}
}

// A Column of a view makes conditions and orders for queries.
type Column[Value any] struct{ name string }

func (c Column[Value]) compared(comparison string, value any) Parameter {
	return Parameter{name: c.name + "[" + comparison + "]", value: fmt.Sprint(value)}
}

// Equal finds the documents in which the column has this value.
func (c Column[Value]) Equal(value Value) Parameter {
	switch c.name {
	case "avg", "by", "count", "cursor", "limit", "max", "min", "order", "q", "sum", "wait":
		return c.compared("eq", value)
	}
	return Parameter{name: c.name, value: fmt.Sprint(value)}
}

// Above finds those with a larger value.
func (c Column[Value]) Above(value Value) Parameter { return c.compared("gt", value) }

// AtLeast finds those with this value or a larger one.
func (c Column[Value]) AtLeast(value Value) Parameter { return c.compared("gte", value) }

// Below finds those with a smaller value.
func (c Column[Value]) Below(value Value) Parameter { return c.compared("lt", value) }

// AtMost finds those with this value or a smaller one.
func (c Column[Value]) AtMost(value Value) Parameter { return c.compared("lte", value) }

// Prefix finds those with a text that begins so.
func (c Column[Value]) Prefix(text string) Parameter { return c.compared("prefix", text) }

// Null finds those without a value.
func (c Column[Value]) Null() Parameter { return c.compared("is", "null") }

// In finds those with one of these values.
func (c Column[Value]) In(values ...Value) Parameter {
	quoted := make([]string, len(values))
	for index, value := range values {
		quoted[index] = `"` + strings.ReplaceAll(fmt.Sprint(value), `"`, `""`) + `"`
	}
	parameter := c.compared("in", strings.Join(quoted, ","))
	parameter.excludesAll = len(values) == 0
	return parameter
}

// Ascending orders by the column, the smallest first.
func (c Column[Value]) Ascending() Parameter { return Parameter{name: "order", value: c.name} }

// Descending orders by the column, the largest first.
func (c Column[Value]) Descending() Parameter {
	return Parameter{name: "order", value: "-" + c.name}
}

// A view is what the printed types of views hold.
type view[Document any] struct {
	client *Client
	name   string
}

func queryOf(parameters []Parameter) string {
	values := url.Values{}
	for _, parameter := range parameters {
		if parameter.name != "" {
			values.Add(parameter.name, parameter.value)
		}
	}
	if len(values) == 0 {
		return ""
	}
	return "?" + values.Encode()
}

// Document reads the document with this key; nil where there is none. It takes [Min].
func (v view[Document]) Document(
	ctx context.Context, key string, parameters ...Parameter,
) (*Document, error) {
	if key == "" {
		return nil, errors.New("quokka: the key is empty")
	}
	read := func(body []byte) (found Document, err error) {
		var told struct{ Document map[string]any }
		if err := decode(body, &told); err != nil {
			return found, err
		}
		if told.Document == nil {
			return found, errors.New("it has no document")
		}
		told.Document["key"] = key
		return As[Document](told.Document)
	}
	path := "/v1/views/" + v.name + "/" + url.PathEscape(key) + queryOf(parameters)
	return find(ctx, v.client, path, "not-in-view", read)
}

// A Query finds documents or groups. It turns its own pages, each with a deadline of its own.
type Query[Item any] struct {
	client     *Client
	view       string
	isGrouped  bool
	parameters []Parameter
}

// Query asks for the documents that fit all parameters. It sends nothing yet.
func (v view[Document]) Query(parameters ...Parameter) Query[Document] {
	return Query[Document]{v.client, v.name, false, parameters}
}

// Each hands over one after another. It stops at an error of take, and returns that.
func (q Query[Item]) Each(ctx context.Context, take func(Item) error) error {
	for _, parameter := range q.parameters {
		if parameter.isForGroups && !q.isGrouped {
			return fmt.Errorf("quokka: %s=%s is for Groups", parameter.name, parameter.value)
		}
		if parameter.excludesAll {
			return nil
		}
	}
	for cursor := (Parameter{}); ; {
		var items []json.RawMessage
		var next string
		read := func(got reply) error {
			var told struct {
				Documents, Groups []json.RawMessage
				Next              string
			}
			err := decode(got.body, &told)
			if items, next = told.Documents, told.Next; q.isGrouped {
				items = told.Groups
			}
			if err == nil && items == nil {
				return errors.New("it is no page")
			}
			return err
		}
		path := "/v1/views/" + q.view + queryOf(append([]Parameter{cursor}, q.parameters...))
		if err := q.client.run(ctx, request{path: path}, &call{read: read}); err != nil {
			return err
		}
		for _, text := range items {
			var item Item
			if err := decode(text, &item); err != nil {
				return fmt.Errorf("quokka: the answer does not fit the types: %w", err)
			}
			if err := take(item); err != nil {
				return err
			}
		}
		if next == "" {
			return nil
		}
		cursor = Parameter{name: "cursor", value: next}
	}
}

// All gives those of all pages.
func (q Query[Item]) All(ctx context.Context) ([]Item, error) {
	all := []Item{}
	err := q.Each(ctx, func(item Item) error {
		all = append(all, item)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// A Feed says which events to follow. Each member may be left out.
type Feed struct {
	// Types are entity types; else all.
	Types []string
	// Entity, such as "account/alice", takes the place of Types.
	Entity string
	// Since is the Next of a page, or "now"; else it begins with the oldest event.
	Since string
	// PageSize is the most events of a page: up to 1,000, else 100.
	PageSize int
	// Rejected asks for rejected commands, too.
	Rejected bool
}

// A FeedPage of the feed. Store Next together with what you made of the events.
type FeedPage struct {
	Events []FeedEvent `json:"events"`
	Next   string      `json:"next_batch"`
}

// A FeedEvent is a command that an entity has recorded. What is JSON in it is read with [As].
type FeedEvent struct {
	EntityType string          `json:"entity_type"`
	EntityID   string          `json:"entity_id"`
	Version    int64           `json:"version"`
	Command    string          `json:"command"`
	CommandID  string          `json:"command_id"`
	Request    json.RawMessage `json:"request"`
	Response   json.RawMessage `json:"response"`
	Rejected   bool            `json:"rejected"`
	// State is null where the entity was deleted, and has the Shape in which it was written.
	State       json.RawMessage `json:"state"`
	Shape       int             `json:"shape,omitempty"`
	CommittedAt time.Time       `json:"committed_at"`
	Caller      json.RawMessage `json:"caller,omitempty"`
	// Tasks has the options of each timer and call that it set, and null for each that it cancelled.
	Tasks json.RawMessage `json:"tasks,omitempty"`
	// Bundle is nil for a command that came alone.
	Bundle *struct {
		ID    string `json:"id"`
		Size  int    `json:"size"`
		Index int    `json:"index"`
	} `json:"bundle,omitempty"`
}

// Follow hands over page after page, and waits for more, through all outages. A page has no events
// where only its token is new. It returns the error of take, that of the context, or a [*Refused].
func (c *Client) Follow(ctx context.Context, feed Feed, take func(FeedPage) error) error {
	for {
		var page FeedPage
		one := call{read: func(got reply) error {
			page = FeedPage{}
			err := json.Unmarshal(got.body, &page)
			if err == nil && (page.Events == nil || page.Next == "") {
				return errors.New("it is no page")
			}
			return err
		}}
		c.repeat(ctx, feed.request(), one.take)
		if !one.isDone {
			// Only the end of the context, or a deadline that is near, stops the tries.
			<-ctx.Done()
			return ctx.Err()
		}
		if one.err != nil {
			return one.err
		}
		if len(page.Events) > 0 || page.Next != feed.Since {
			if err := take(page); err != nil {
				return err
			}
		}
		feed.Since = page.Next
	}
}

func (f Feed) request() *request {
	asked, values := &request{}, url.Values{}
	// "now" becomes a token at once: if a poll for it broke, the next would begin at a later now.
	if f.Since != "now" {
		asked.poll = 30 * time.Second
		values.Set("timeout", asked.poll.String())
	}
	if len(f.Types) > 0 {
		values.Set("types", strings.Join(f.Types, ","))
	}
	if f.Entity != "" {
		values.Set("entity", f.Entity)
	}
	if f.Since != "" {
		values.Set("since", f.Since)
	}
	if f.PageSize != 0 {
		values.Set("limit", strconv.Itoa(f.PageSize))
	}
	if f.Rejected {
		values.Set("rejected", "true")
	}
	asked.path = "/v1/feed?" + values.Encode()
	return asked
}
