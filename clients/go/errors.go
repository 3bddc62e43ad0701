package quokka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// Sent holds the commands of a failed call, with their ids, ready to be stored and resent.
type Sent struct {
	// Command is for [Client.Send]. It is nil for reads and for bundles, whose commands must not be
	// sent separately.
	Command *Command
	// Commands holds the commands of a bundle, or the single command.
	Commands []Command
}

// Rejected means that a handler rejected the command.
type Rejected struct {
	Sent
	Code    string
	Message string
	// Details can be decoded with [As].
	Details json.RawMessage
	// Index is the zero-based index of the command in a bundle, or -1 outside of bundles.
	Index int
}

func (e *Rejected) Error() string {
	return fmt.Sprintf("quokka: rejected: %s: %s", e.Code, e.Message)
}

// Refused means that the request was not applied, and retrying will not help.
type Refused struct {
	Sent
	Status int
	// Code is an error code such as "invalid-request". It is empty if the response had none.
	Code   string
	Detail string
	// For "bundle-rejected", Index is the failed command's zero-based index and InnerCode is its error
	// code, such as "entity-not-found". Otherwise they are -1 and empty.
	Index     int
	InnerCode string
	// Problem is the full response body, if it is a JSON object.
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

// Unavailable means that the request was not applied, and may succeed later.
type Unavailable struct {
	Sent
	// Cause is the last attempt's error.
	Cause error
}

func (e *Unavailable) Error() string {
	return fmt.Sprintf("quokka: unavailable, not applied: %v", e.Cause)
}

func (e *Unavailable) Unwrap() error { return e.Cause }

// Unknown means that the command may have been applied. Resend it with the same ids to find out.
type Unknown struct {
	Sent
	// Cause is the last attempt's error.
	Cause error
}

func (e *Unknown) Error() string {
	return fmt.Sprintf("quokka: outcome unknown: %v", e.Cause)
}

func (e *Unknown) Unwrap() error { return e.Cause }

// Unreadable means that the command was applied, but the response does not match the generated
// types. Regenerate the client, or get the response with [Client.Send].
type Unreadable struct {
	Sent
	Cause error
}

func (e *Unreadable) Error() string {
	return fmt.Sprintf("quokka: applied, but the response cannot be decoded: %v", e.Cause)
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
	// For a bundle: the command that failed, and its problem.
	Index   int
	Problem *problem
}

// The error codes by which quokka reports that an attempt had no effect, which the status alone
// does not prove. With any other code, the response may come from a proxy that cannot know.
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

// A call tracks what the attempts of one command, bundle or read have established.
type call struct {
	sent Sent
	// read parses a 200, and fails if it is not the expected response.
	read func(reply) error
	// Whether an attempt may have been applied.
	isInDoubt bool
	isDone    bool
	// The final outcome once done. Until then, the last attempt's error.
	err error
}

// take records an attempt and reports whether the call is done.
func (c *call) take(got reply) bool {
	switch {
	case got.broken != nil && got.wasConnected:
		c.doubt(got.broken)
	case got.broken != nil:
		c.err = got.broken
	case got.isMismatch && (got.status == 200 || got.status == 422):
		code, detail := "command-id-reused", "the command id was already used for a different request"
		c.finish(&Refused{Sent: c.sent, Status: 422, Code: code, Detail: detail, Index: -1})
	case got.status == 200:
		var unreadable *Unreadable
		if err := c.read(got); err == nil || errors.As(err, &unreadable) {
			c.finish(err)
		} else {
			c.doubt(fmt.Errorf("cannot parse the response: %w", err))
		}
	default:
		c.takeProblem(got)
	}
	return c.isDone
}

func (c *call) takeProblem(got reply) {
	var parsed problem
	refused := &Refused{Sent: c.sent, Status: got.status, Index: -1}
	refused.Detail = http.StatusText(got.status)
	if json.Unmarshal(got.body, &parsed) == nil {
		refused.Code, refused.Detail, refused.Problem = parsed.Code, parsed.Detail, got.body
	}
	if parsed.Problem != nil {
		refused.Index, refused.InnerCode = parsed.Index, parsed.Problem.Code
		refused.Detail = parsed.Problem.Detail
	}
	// A plain error, because errors.As must not find a Refused inside an Unknown.
	cause := errors.New(refused.summary())
	isOurs := statusOfCode[refused.Code] == got.status
	switch {
	case isOurs && got.status != 500:
		c.err = cause
	case !isOurs && got.status >= 500:
		c.doubt(cause)
	case got.status == 422 && parsed.Code == "rejected" && parsed.Rejection != nil:
		c.finish(c.rejected(&parsed, -1))
	case got.status == 422 && parsed.Code == "command-id-reused":
		c.finish(refused)
	case c.isInDoubt:
		// This attempt had no effect, but an earlier one may still be in flight.
		c.finish(&Unknown{Sent: c.sent, Cause: cause})
	case parsed.Code == "bundle-rejected" && parsed.Problem != nil && parsed.Problem.Rejection != nil:
		c.finish(c.rejected(parsed.Problem, parsed.Index))
	default:
		c.finish(refused)
	}
}

func (c *call) rejected(parsed *problem, index int) *Rejected {
	no := parsed.Rejection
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

// verdict returns the caller's error when there are no more attempts.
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
