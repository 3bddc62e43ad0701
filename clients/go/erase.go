package quokka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// The deadline for erasing a caller, which reads every event.
const callerErasureTime = 30 * time.Minute

// eraseAt repeats an erasure until the server confirms that it is complete.
func (c *Client) eraseAt(ctx context.Context, path string, deadline time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	one := call{read: func(got reply) error {
		var parsed struct{ Erased bool }
		if json.Unmarshal(got.body, &parsed) != nil || !parsed.Erased {
			return errors.New("not the result of an erasure")
		}
		return nil
	}}
	// An attempt may use the whole deadline, because the server responds only when it has finished.
	c.repeat(ctx, &request{method: http.MethodDelete, path: path, poll: deadline}, one.take)
	err := one.verdict(ctx)
	// Even after a 503, the erasure may have started.
	var unavailable *Unavailable
	if errors.As(err, &unavailable) {
		cause := fmt.Errorf("the erasure may be incomplete, so repeat it: %w", unavailable.Cause)
		return &Unknown{Cause: cause}
	}
	return err
}

func (e entities[State]) erase(ctx context.Context, id string) (bool, error) {
	if id == "" {
		return false, errors.New("quokka: the entity id is empty")
	}
	err := e.client.eraseAt(ctx, e.path+"/"+url.PathEscape(id), e.client.options.Deadline)
	var refused *Refused
	if errors.As(err, &refused) && refused.Status == 404 && refused.Code == "entity-not-found" {
		return false, nil
	}
	return err == nil, err
}

func (c *Client) eraseCaller(ctx context.Context, name string) error {
	if name == "" {
		return errors.New("quokka: the caller's name is empty")
	}
	return c.eraseAt(ctx, "/v1/callers/"+url.PathEscape(name), callerErasureTime)
}
