package quokka

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
)

// A Command is as on the wire. As JSON it can be stored, and sent later.
type Command struct {
	EntityType string `json:"entity_type"`
	EntityID   string `json:"entity_id"`
	Name       string `json:"command"`
	// ID is the same in all tries. Where it is empty, a UUID is made.
	ID        string          `json:"command_id,omitempty"`
	Request   json.RawMessage `json:"request,omitempty"`
	IfVersion *int64          `json:"if_version,omitempty"`
	// From is as [From] sets it.
	From map[string][2]any `json:"from,omitempty"`
	// What was wrong with the arguments. It is told when the command is sent or stored.
	fault error
}

// MarshalJSON fails for a command that was made of wrong arguments.
func (c Command) MarshalJSON() ([]byte, error) {
	if c.fault != nil {
		return nil, c.fault
	}
	type withoutMethods Command
	return json.Marshal(withoutMethods(c))
}

// An Option says more about a command.
type Option func(*Command)

// ID names what is wanted, such as "pay-31": the entity does that once, however often it is sent.
func ID(id string) Option {
	return func(command *Command) {
		command.ID = id
		if id == "" {
			// With a UUID in its place, what was meant to happen once could happen twice.
			command.fault = errors.New("the command id is empty")
		}
	}
}

// IfVersion lets the command run only on an entity at this version; 0 is one that has none yet.
func IfVersion(version int64) Option {
	return func(command *Command) { command.IfVersion = &version }
}

// From puts a part of the response of an earlier command of the bundle, counted from 0, into the
// request. Both places are JSON pointers: From("/amount", 0, "/balance").
func From(inRequest string, earlier int, inResponse string) Option {
	return func(command *Command) {
		if command.From == nil {
			command.From = map[string][2]any{}
		}
		command.From[inRequest] = [2]any{earlier, inResponse}
	}
}

// An Answer is all that an accepted command was told.
type Answer[Response any] struct {
	// Version is that of the entity after the command.
	Version int64 `json:"version,omitempty"`
	// Token is the command's place in the log, for [Min]. One that only reads has none.
	Token string `json:"token,omitempty"`
	// Replayed says that it had happened before.
	Replayed bool     `json:"replayed"`
	Response Response `json:"response,omitempty"`
}

// An Outcome is what became of one command of a bulk: an answer, unless there is an error.
type Outcome struct {
	Answer Answer[json.RawMessage]
	Err    error
}

// A BundleAnswer has a result for each command. That of a condition beside commands that write has
// neither version nor response.
type BundleAnswer struct {
	Results []Answer[json.RawMessage] `json:"results"`
	Token   string                    `json:"token,omitempty"`
}

// An entity is what the printed types of entities hold.
type entity struct {
	client         *Client
	entityType, id string
}

func newCommand[Request any](of entity, name string, request Request, options []Option) Command {
	command := Command{EntityType: of.entityType, EntityID: of.id, Name: name}
	if value := plain(reflect.ValueOf(&request).Elem()); value != nil {
		command.Request, command.fault = json.Marshal(value)
	}
	for _, option := range options {
		option(&command)
	}
	return command.withID()
}

func (c Command) withID() Command {
	if c.onlyReads() {
		// With an id that the entity has recorded, it would be told that command's answer.
		c.ID = ""
	} else if c.ID == "" && c.fault == nil {
		var id [16]byte
		_, c.fault = rand.Read(id[:])
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		c.ID = fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	}
	return c
}

// check finds what would not reach the server as it was meant.
func (c Command) check() error {
	switch {
	case c.fault != nil:
		return fmt.Errorf("quokka: %w", c.fault)
	case c.EntityType == "" || c.EntityID == "" || c.Name == "":
		return errors.New("quokka: a command needs an entity type, an entity id and a name")
	case !isPrintable(c.ID):
		return fmt.Errorf("quokka: the command id %q is not printable ASCII without spaces", c.ID)
	case len(c.Request) > 0 && !json.Valid(c.Request):
		return errors.New("quokka: the request is no JSON")
	}
	return nil
}

// callOf makes the call of a command that stands alone. It is done already if the command is wrong.
func callOf[Response any](command Command, answer *Answer[Response]) *call {
	command = command.withID()
	one := &call{sent: Sent{Command: &command, Commands: []Command{command}}}
	one.read = func(got reply) error {
		var told Answer[json.RawMessage]
		if err := json.Unmarshal(got.body, &told); err != nil {
			return err
		}
		if told.Version == 0 && (told.Response == nil || !command.onlyReads()) {
			return errors.New("it has no version")
		}
		var response Response
		if err := decode(told.Response, &response); err != nil && told.Response != nil {
			return &Unreadable{Sent: one.sent, Cause: err}
		} else if err != nil {
			return err
		}
		*answer = Answer[Response]{told.Version, told.Token, got.isReplayed, response}
		return nil
	}
	if err := command.check(); err != nil {
		one.finish(err)
	} else if len(command.From) > 0 {
		one.finish(errors.New("quokka: only a command of a bundle can take something from others"))
	}
	return one
}

// Send sends any command, also one that an error held.
func (c *Client) Send(ctx context.Context, command Command) (Answer[json.RawMessage], error) {
	return send[json.RawMessage](ctx, c, command)
}

func send[Response any](ctx context.Context, c *Client, command Command) (Answer[Response], error) {
	var answer Answer[Response]
	one := callOf(command, &answer)
	if one.isDone {
		return answer, one.err
	}
	command = *one.sent.Command
	path := entityPath(command.EntityType, command.EntityID) + "/" + url.PathEscape(command.Name)
	header := http.Header{"Content-Type": {"application/json"}}
	asked := request{path: path, header: header, body: command.Request}
	if len(asked.body) == 0 {
		asked.body = []byte("null")
	}
	if command.ID != "" {
		asked.header.Set("Idempotency-Key", command.ID)
	}
	if command.IfVersion != nil {
		asked.header.Set("If-Match", fmt.Sprintf(`"%d"`, *command.IfVersion))
	}
	err := c.run(ctx, asked, one)
	return answer, err
}

func responseOf[Response any](answer Answer[Response], err error) (Response, error) {
	return answer.Response, err
}

func entityPath(entityType, id string) string {
	return "/v1/entities/" + url.PathEscape(entityType) + "/" + url.PathEscape(id)
}

// Bundle sends commands that happen together or not at all.
func (c *Client) Bundle(ctx context.Context, commands ...Command) (BundleAnswer, error) {
	var answer BundleAnswer
	ready := make([]Command, len(commands))
	for index, command := range commands {
		ready[index] = command.withID()
		if err := ready[index].check(); err != nil {
			return answer, err
		}
	}
	body, err := json.Marshal(map[string][]Command{"commands": ready})
	if err != nil {
		return answer, fmt.Errorf("quokka: %w", err)
	}
	read := func(got reply) error {
		var told BundleAnswer
		if err := json.Unmarshal(got.body, &told); err != nil {
			return err
		}
		if len(told.Results) != len(ready) {
			return fmt.Errorf("it has %d results for %d commands", len(told.Results), len(ready))
		}
		for index, result := range told.Results {
			if result.Version == 0 && !ready[index].onlyReads() {
				return errors.New("a result has no version")
			}
			told.Results[index].Replayed = got.isReplayed
		}
		answer = told
		return nil
	}
	header := http.Header{"Content-Type": {"application/json"}}
	asked := request{path: "/v1/bundles", header: header, body: body}
	err = c.run(ctx, asked, &call{sent: Sent{Commands: ready}, read: read})
	return answer, err
}

// Bulk sends commands in one request, and tells for each what became of it. Those without an
// answer are sent again, so they may happen after later ones. All share one deadline.
func (c *Client) Bulk(ctx context.Context, commands ...Command) []Outcome {
	outcomes := make([]Outcome, len(commands))
	calls := make([]*call, len(commands))
	for index, command := range commands {
		calls[index] = callOf(command, &outcomes[index].Answer)
	}
	ctx, cancel := context.WithTimeout(ctx, c.options.Deadline)
	defer cancel()
	header := http.Header{"Content-Type": {"application/x-ndjson"}}
	asked := request{path: "/v1/commands", header: header}
	var open []*call
	if open, asked.body = stillOpen(calls); len(open) > 0 {
		c.repeat(ctx, &asked, func(got reply) bool {
			takeLines(open, got)
			open, asked.body = stillOpen(open)
			return len(open) == 0
		})
	}
	for index, one := range calls {
		outcomes[index].Err = one.verdict(ctx)
	}
	return outcomes
}

// stillOpen gives the calls that are not done, and a line for each.
func stillOpen(calls []*call) (open []*call, lines []byte) {
	for _, one := range calls {
		if one.isDone {
			continue
		}
		line, err := one.sent.Command.MarshalJSON()
		if err != nil {
			one.finish(fmt.Errorf("quokka: %w", err))
			continue
		}
		open, lines = append(open, one), append(append(lines, line...), '\n')
	}
	return open, lines
}

// takeLines gives each call its line. Whole lines count also where the answer broke off.
func takeLines(open []*call, got reply) {
	rest := got.body
	for _, one := range open {
		if got.status != 200 {
			one.take(got)
			continue
		}
		line, after, isWhole := bytes.Cut(rest, []byte("\n"))
		rest = after
		var told struct {
			Status             int
			Replayed, Mismatch bool
		}
		if isWhole && json.Unmarshal(line, &told) == nil && told.Status != 0 {
			own := reply{status: told.Status, body: line}
			own.isReplayed, own.isMismatch = told.Replayed, told.Mismatch
			one.take(own)
			continue
		}
		// After a line that is no answer, nothing tells whose the next one is.
		rest = nil
		if got.broken == nil {
			got.broken = errors.New("the answer has no line for this command")
		}
		one.doubt(got.broken)
	}
}
