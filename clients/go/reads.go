package quokka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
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

// find reads a resource. It returns nil if the server returns 404 with the code codeOfNone.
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
		var parsed Snapshot[json.RawMessage]
		if err := json.Unmarshal(body, &parsed); err != nil {
			return found, err
		}
		if parsed.State == nil {
			return found, errors.New("missing state")
		}
		found.Version = parsed.Version
		err = decode(parsed.State, &found.State)
		return found, err
	}
	return find(ctx, of.client, entityPath(of.entityType, of.id), "entity-not-found", read)
}

// A Parameter is part of a query. Most are created by a [Column].
type Parameter struct {
	name, value string
	// No row can match, which the server's query syntax cannot express.
	excludesAll bool
	isForGroups bool
	isFilter    bool
	// The filter in the syntax of POST /v1/find, if it has one.
	where string
	// Only POST /v1/find can express it.
	needsBody bool
	// The key of the column that it groups by.
	grouped string
	// The time zone of a period.
	zone string
}

// Min waits until the view has caught up to the token of a command, a bundle or a feed page, and
// can be repeated. Min("$now") waits for every command that was acknowledged before the read.
func Min(token string) Parameter {
	if token == "" {
		return Parameter{}
	}
	return Parameter{name: "min", value: token}
}

// Search matches rows that contain all of these words.
func Search(words string) Parameter {
	return Parameter{name: "q", value: words}
}

// PageSize sets how many rows are fetched per request. The default is 100, the maximum 1,000.
func PageSize(documents int) Parameter {
	return Parameter{name: "limit", value: strconv.Itoa(documents)}
}

// A Column of a view, or a field of an entity type, builds filters and sort orders for queries.
type Column[Value any] struct{ name string }

func (c Column[Value]) compared(comparison string, value any) Parameter {
	parameter := Parameter{name: c.name + "[" + comparison + "]", value: fmt.Sprint(value)}
	parameter.isFilter = true
	switch comparison {
	case "prefix":
	case "is":
		parameter.where = c.operator("$eq", nil)
	case "not":
		parameter.where = c.operator("$ne", nil)
	default:
		parameter.where = c.operator("$"+comparison, value)
	}
	return parameter
}

// Equal matches rows in which the column has this value.
func (c Column[Value]) Equal(value Value) Parameter {
	switch c.name {
	case "avg", "by", "count", "cursor", "limit", "max", "min", "order", "q", "sum", "wait", "zone":
		return c.compared("eq", value)
	}
	parameter := c.compared("eq", value)
	parameter.name = c.name
	return parameter
}

// NotEqual matches rows in which the column is null or has another value. Pass it several times to
// exclude several values.
func (c Column[Value]) NotEqual(value Value) Parameter { return c.compared("ne", value) }

// Above matches rows with a greater value.
func (c Column[Value]) Above(value Value) Parameter { return c.compared("gt", value) }

// AtLeast matches rows with this value or a greater one.
func (c Column[Value]) AtLeast(value Value) Parameter { return c.compared("gte", value) }

// Below matches rows with a smaller value.
func (c Column[Value]) Below(value Value) Parameter { return c.compared("lt", value) }

// AtMost matches rows with this value or a smaller one.
func (c Column[Value]) AtMost(value Value) Parameter { return c.compared("lte", value) }

// Prefix matches rows with a string that starts with text.
func (c Column[Value]) Prefix(text string) Parameter { return c.compared("prefix", text) }

// Null matches rows in which the column is null.
func (c Column[Value]) Null() Parameter { return c.compared("is", "null") }

// NotNull matches rows in which the column is not null.
func (c Column[Value]) NotNull() Parameter { return c.compared("not", "null") }

// In matches rows with one of these values.
func (c Column[Value]) In(values ...Value) Parameter {
	quoted := make([]string, len(values))
	for index, value := range values {
		quoted[index] = `"` + strings.ReplaceAll(fmt.Sprint(value), `"`, `""`) + `"`
	}
	parameter := c.compared("in", strings.Join(quoted, ","))
	parameter.excludesAll = len(values) == 0
	parameter.where = c.operator("$in", append([]Value{}, values...))
	return parameter
}

// Ascending sorts by the column, smallest first.
func (c Column[Value]) Ascending() Parameter { return Parameter{name: "order", value: c.name} }

// Descending sorts by the column, largest first.
func (c Column[Value]) Descending() Parameter {
	return Parameter{name: "order", value: "-" + c.name}
}

// A view is the handle that the generated view types wrap.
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

// Document returns the row with this key, or nil if there is none. It accepts [Min].
func (v view[Document]) Document(
	ctx context.Context, key string, parameters ...Parameter,
) (*Document, error) {
	if key == "" {
		return nil, errors.New("quokka: the key is empty")
	}
	read := func(body []byte) (found Document, err error) {
		var parsed struct{ Document map[string]any }
		if err := decode(body, &parsed); err != nil {
			return found, err
		}
		if parsed.Document == nil {
			return found, errors.New("missing document")
		}
		parsed.Document["key"] = key
		return As[Document](parsed.Document)
	}
	return find(ctx, v.client, v.pathOf(key)+queryOf(parameters), "not-in-view", read)
}

func (v view[Document]) pathOf(key string) string {
	return "/v1/views/" + v.name + "/" + url.PathEscape(key)
}

// A Query finds rows, entities or groups. It paginates automatically, and each page has its own
// deadline.
type Query[Item any] struct {
	client *Client
	path   string
	// The field of a page that has the items.
	list       string
	parameters []Parameter
}

// Query builds a query for the rows that match all parameters. It sends no request.
func (v view[Document]) Query(parameters ...Parameter) Query[Document] {
	return Query[Document]{v.client, "/v1/views/" + v.name, "documents", parameters}
}

// check reports whether the parameters are valid and any row can match them.
func (q Query[Item]) check() (canMatch bool, err error) {
	if err := checkGroupings(q.parameters); err != nil {
		return false, err
	}
	for _, parameter := range q.parameters {
		if parameter.isForGroups && q.list != "groups" {
			name, value := parameter.name, parameter.value
			return false, fmt.Errorf("quokka: %s=%s requires Groups", name, value)
		}
		if parameter.excludesAll {
			return false, nil
		}
	}
	return true, nil
}

// Each calls take for each item, and logs warnings. If take returns an error, Each stops and
// returns it.
func (q Query[Item]) Each(ctx context.Context, take func(Item) error) error {
	logged := warningLog{}
	for cursor := ""; ; {
		found, err := q.Page(ctx, cursor)
		if err != nil {
			return err
		}
		logged.add(found.Warnings)
		for _, item := range found.Items {
			if err := take(item); err != nil {
				return err
			}
		}
		if cursor = found.Next; cursor == "" {
			return nil
		}
	}
}

// All returns the items of all pages.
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

// A Feed selects the events to follow. All fields are optional.
type Feed struct {
	// Types lists the entity types to follow. The default is all.
	Types []string
	// Entity, such as "account/alice", follows one entity instead of Types.
	Entity string
	// Since is the Next of a page, or "now". By default the feed starts at the oldest event.
	Since string
	// PageSize is the maximum number of events per page. The default is 100, the limit 1,000.
	PageSize int
	// Rejected includes rejected commands.
	Rejected bool
	// Erased adds an event for each erased entity, so that you can delete your copies of its data.
	Erased bool
}

// A FeedPage is a page of the change feed. Store Next together with the results of processing the
// events.
type FeedPage struct {
	Events []FeedEvent `json:"events"`
	Next   string      `json:"next_batch"`
}

// A FeedEvent is a command that an entity has recorded. Decode its JSON fields with [As].
type FeedEvent struct {
	EntityType string          `json:"entity_type"`
	EntityID   string          `json:"entity_id"`
	Version    int64           `json:"version"`
	Command    string          `json:"command"`
	CommandID  string          `json:"command_id"`
	Request    json.RawMessage `json:"request"`
	Response   json.RawMessage `json:"response"`
	Rejected   bool            `json:"rejected"`
	// State is null if the entity was deleted. Shape is the schema version it was written with.
	State       json.RawMessage `json:"state"`
	Shape       int             `json:"shape,omitempty"`
	CommittedAt time.Time       `json:"committed_at"`
	Caller      json.RawMessage `json:"caller,omitempty"`
	// Tasks has the options of each timer and call that was scheduled, and null for each cancelled.
	Tasks json.RawMessage `json:"tasks,omitempty"`
	// Bundle is nil unless the command was part of a bundle.
	Bundle *struct {
		ID    string `json:"id"`
		Size  int    `json:"size"`
		Index int    `json:"index"`
	} `json:"bundle,omitempty"`
	// Erased reports that the entity was erased. State, Request and Response are then null.
	Erased bool `json:"erased,omitempty"`
}

// Follow calls take for each page of the change feed and waits for more, retrying through outages.
// A page is empty if only its token has advanced. Follow returns take's error, the context's error,
// or a [*Refused].
func (c *Client) Follow(ctx context.Context, feed Feed, take func(FeedPage) error) error {
	for {
		var page FeedPage
		one := call{read: func(got reply) error {
			page = FeedPage{}
			err := json.Unmarshal(got.body, &page)
			if err == nil && (page.Events == nil || page.Next == "") {
				return errors.New("not a page of events")
			}
			return err
		}}
		c.repeat(ctx, feed.request(), one.take)
		if !one.isDone {
			// Retries stop only when the context ends or its deadline is near.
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

// Longer parameters are sent in a body, because proxies limit the length of URLs.
const feedQueryMax = 4000

func (f Feed) request() *request {
	req, values := &request{}, url.Values{}
	// Resolve "now" to a token immediately: retrying a failed long poll would skip events.
	if f.Since != "now" {
		req.poll = 30 * time.Second
		values.Set("timeout", req.poll.String())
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
	if f.Erased {
		values.Set("erased", "true")
	}
	if query := values.Encode(); len(query) <= feedQueryMax {
		req.path = "/v1/feed?" + query
	} else {
		req.path, req.body = "/v1/feed", []byte(query)
		req.header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	}
	return req
}
