package quokka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// Sent is what a call that failed was to do, with its ids: ready to be stored and sent again.
type Sent struct {
	// Command is for [Client.Send]. It is nil for reads, and for bundles, of which no part may
	// be sent alone.
	Command *Command
	// Commands are those of a bundle, or that one command.
	Commands []Command
}

// Rejected says that your own rules said no.
type Rejected struct {
	Sent
	Code    string
	Message string
	// Details are read with [As].
	Details json.RawMessage
	// Index tells which command of a bundle it was, from 0. It is -1 outside of bundles.
	Index int
}

func (e *Rejected) Error() string {
	return fmt.Sprintf("quokka: rejected: %s: %s", e.Code, e.Message)
}

// Refused says that it did not happen, and that asking again changes nothing.
type Refused struct {
	Sent
	Status int
	// Code is like "invalid-request". It is empty where the answer had none.
	Code   string
	Detail string
	// Index and InnerCode tell of "bundle-rejected" which command it was, from 0, and why, such as
	// "entity-not-found". Else they are -1 and empty.
	Index     int
	InnerCode string
	// Problem is the whole answer, where that is a JSON object.
	Problem json.RawMessage
}

func (e *Refused) Error() string {
	return "quokka: refused: " + e.summary()
}

func (e *Refused) summary() string {
	if e.InnerCode != "" && e.Index >= 0 && e.Index < len(e.Commands) {
		culprit := e.Commands[e.Index]
		return fmt.Sprintf("command %d of the bundle, %s/%s %s: %s: %s",
			e.Index, culprit.EntityType, culprit.EntityID, culprit.Name, e.InnerCode, e.Detail)
	}
	return fmt.Sprintf("%s: %s", strings.TrimSpace(fmt.Sprint(e.Status, " ", e.Code)), e.Detail)
}

// Unavailable says that it did not happen, and that it may work later.
type Unavailable struct {
	Sent
	// Cause is what went wrong last.
	Cause error
}

func (e *Unavailable) Error() string {
	return fmt.Sprintf("quokka: unavailable, nothing happened: %v", e.Cause)
}

func (e *Unavailable) Unwrap() error { return e.Cause }

// Unknown says that it may have happened. Send the same again, with the same ids, to learn it.
type Unknown struct {
	Sent
	// Cause is what went wrong last.
	Cause error
}

func (e *Unknown) Error() string {
	return fmt.Sprintf("quokka: unknown whether it happened: %v", e.Cause)
}

func (e *Unknown) Unwrap() error { return e.Cause }

// Unreadable says that it happened, and that the response does not fit the types: write the client
// anew, or get the response from [Client.Send].
type Unreadable struct {
	Sent
	Cause error
}

func (e *Unreadable) Error() string {
	return fmt.Sprintf("quokka: it happened, but the response cannot be read: %v", e.Cause)
}

func (e *Unreadable) Unwrap() error { return e.Cause }

type problem struct {
	Code      string
	Detail    string
	Rejection *struct {
		Code    string
		Message string
		Details json.RawMessage
	}
	// Of a bundle: the command that is at fault, and its problem.
	Index   int
	Problem *problem
}

// The problems by which quokka says that a try did nothing, though the status does not. With
// another code the answer may be a proxy's, which cannot know.
var statusOfCode = map[string]int{
	"rate-limited":        429,
	"handler-failed":      500,
	"state-invalid":       500,
	"response-invalid":    500,
	"internal":            500,
	"overloaded":          503,
	"shutting-down":       503,
	"bundle-timeout":      503,
	"storage-unavailable": 503,
}

// A call gathers what the tries of one command, bundle or read have told.
type call struct {
	sent Sent
	// read takes a 200, and fails where that is no answer.
	read func(reply) error
	// Whether a try may have changed something.
	isInDoubt bool
	isDone    bool
	// The verdict once it is done; until then, why the last try brought none.
	err error
}

// take judges a try, and tells whether the call is done.
func (c *call) take(got reply) bool {
	switch {
	case got.broken != nil && got.wasConnected:
		c.doubt(got.broken)
	case got.broken != nil:
		c.err = got.broken
	case got.isMismatch && (got.status == 200 || got.status == 422):
		code, detail := "command-id-reused", "the command id was used for something else"
		c.finish(&Refused{Sent: c.sent, Status: 422, Code: code, Detail: detail, Index: -1})
	case got.status == 200:
		var unreadable *Unreadable
		if err := c.read(got); err == nil || errors.As(err, &unreadable) {
			c.finish(err)
		} else {
			c.doubt(fmt.Errorf("the answer cannot be read: %w", err))
		}
	default:
		c.takeProblem(got)
	}
	return c.isDone
}

func (c *call) takeProblem(got reply) {
	var told problem
	refused := &Refused{Sent: c.sent, Status: got.status, Index: -1}
	refused.Detail = http.StatusText(got.status)
	if json.Unmarshal(got.body, &told) == nil {
		refused.Code, refused.Detail, refused.Problem = told.Code, told.Detail, got.body
	}
	if told.Problem != nil {
		refused.Index, refused.InnerCode = told.Index, told.Problem.Code
		refused.Detail = told.Problem.Detail
	}
	// A mere text, since errors.As must not find a Refused inside an Unknown.
	cause := errors.New(refused.summary())
	isOurs := statusOfCode[refused.Code] == got.status
	switch {
	case isOurs && got.status != 500:
		c.err = cause
	case !isOurs && got.status >= 500:
		c.doubt(cause)
	case got.status == 422 && told.Code == "rejected" && told.Rejection != nil:
		c.finish(c.rejected(&told, -1))
	case got.status == 422 && told.Code == "command-id-reused":
		c.finish(refused)
	case c.isInDoubt:
		// This try did nothing, but an earlier one may still be under way.
		c.finish(&Unknown{Sent: c.sent, Cause: cause})
	case told.Code == "bundle-rejected" && told.Problem != nil && told.Problem.Rejection != nil:
		c.finish(c.rejected(told.Problem, told.Index))
	default:
		c.finish(refused)
	}
}

func (c *call) rejected(told *problem, index int) *Rejected {
	no := told.Rejection
	return &Rejected{c.sent, no.Code, no.Message, no.Details, index}
}

func (c *call) doubt(cause error) {
	c.err = cause
	for _, command := range c.sent.Commands {
		c.isInDoubt = c.isInDoubt || !command.onlyReads()
	}
}

func (c *call) finish(verdict error) {
	c.isDone, c.err = true, verdict
}

// verdict is what the caller is told when there are no more tries.
func (c *call) verdict(ctx context.Context) error {
	if c.isDone {
		return c.err
	}
	cause := c.err
	if ended := ctx.Err(); ended != nil && !errors.Is(cause, ended) {
		cause = fmt.Errorf("%w, after %v", ended, cause)
	}
	if c.isInDoubt {
		return &Unknown{Sent: c.sent, Cause: cause}
	}
	return &Unavailable{Sent: c.sent, Cause: cause}
}
