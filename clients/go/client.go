// Package quokka is a client of quokka, with the types of your entities and views.
//
// A call is tried until there is an answer or its deadline has come, always with the same command
// ids. Its error is a [*Rejected], [*Refused], [*Unavailable], [*Unknown] or [*Unreadable]; after
// any other one, nothing has happened.
package quokka

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	firstWait   = 50 * time.Millisecond
	longestWait = 2 * time.Second
)

// Options of a client. Each may be left out.
type Options struct {
	// Deadline bounds a call with all its tries: 30 s. The context may set an earlier one.
	Deadline time.Duration
	// TryTimeout bounds one try: 15 s.
	TryTimeout time.Duration
	// Token is shown to the server.
	Token string
	// TokenFunc takes the place of Token, and is asked before each try. If it fails, the try does.
	TokenFunc func(context.Context) (string, error)
	// TLS has authorities of your own (RootCAs) and client certificates.
	TLS *tls.Config
}

// A Client keeps connections to the nodes of one database. Goroutines may share it.
type Client struct {
	addresses []string
	options   Options
	transport *http.Transport
	// The index of the address that is tried first.
	preferred atomic.Int32
}

// Connect makes a client for addresses such as "http://127.0.0.1:9865". It sends nothing yet.
func Connect(addresses []string, options Options) (*Client, error) {
	switch {
	case len(addresses) == 0:
		return nil, errors.New("quokka: there is no address")
	case options.Deadline < 0 || options.TryTimeout < 0:
		return nil, errors.New("quokka: Deadline or TryTimeout is negative")
	case options.Token != "" && options.TokenFunc != nil:
		return nil, errors.New("quokka: give Token or TokenFunc, not both")
	case !isPrintable(options.Token):
		return nil, errors.New("quokka: a token is printable ASCII without spaces")
	}
	if options.Deadline == 0 {
		options.Deadline = 30 * time.Second
	}
	if options.TryTimeout == 0 {
		options.TryTimeout = 15 * time.Second
	}
	client := &Client{options: options, transport: newTransport(options)}
	for _, address := range addresses {
		parsed, err := url.Parse(address)
		isHTTP := err == nil && (parsed.Scheme == "http" || parsed.Scheme == "https")
		if !isHTTP || parsed.Hostname() == "" || strings.ContainsAny(address, "@?#") {
			return nil, fmt.Errorf("quokka: %q is no address like http://127.0.0.1:9865", address)
		}
		client.addresses = append(client.addresses, strings.TrimRight(address, "/"))
	}
	return client, nil
}

// newTransport speaks HTTP/1.1 only: there, a try that times out takes its dead connection with it.
func newTransport(options Options) *http.Transport {
	secure := options.TLS.Clone()
	if secure != nil {
		secure.NextProtos = nil
	}
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: options.TryTimeout}).DialContext,
		TLSClientConfig:     secure,
		TLSHandshakeTimeout: options.TryTimeout,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 1024,
		// Before the server's 75 s: a command that meets a closing connection is in doubt.
		IdleConnTimeout: time.Minute,
	}
}

// Close closes the connections that are not in use.
func (c *Client) Close() {
	c.transport.CloseIdleConnections()
}

// isPrintable tells whether a header carries the text unchanged.
func isPrintable(text string) bool {
	return strings.IndexFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) < 0
}

type request struct {
	path   string
	header http.Header
	// With a body it is a POST, else a GET.
	body []byte
	// How long the server is asked to hold the answer back.
	poll time.Duration
}

// A reply is what one try brought, or one line of a bulk.
type reply struct {
	status     int
	body       []byte
	isReplayed bool
	isMismatch bool
	retryAfter time.Duration
	// Why there is no whole answer, and whether the request may have left all the same.
	broken       error
	wasConnected bool
}

// run tries a request until the call has its verdict or the deadline has come.
func (c *Client) run(ctx context.Context, asked request, one *call) error {
	ctx, cancel := context.WithTimeout(ctx, c.options.Deadline)
	defer cancel()
	c.repeat(ctx, &asked, one.take)
	return one.verdict(ctx)
}

// repeat tries one address after another, until take has enough or the context has no time left.
// take may change the request.
func (c *Client) repeat(ctx context.Context, asked *request, take func(reply) (isDone bool)) {
	// A try that the deadline cuts off would turn "did not happen" into "nobody knows", so none
	// begins just before it.
	deadline, hasDeadline := ctx.Deadline()
	lastTry := deadline.Add(-shorter(time.Until(deadline)/4, time.Second))
	at := c.preferred.Load()
	for bound := firstWait; ; bound = shorter(2*bound, longestWait) {
		got := c.try(ctx, c.addresses[at], asked)
		if take(got) {
			c.preferred.Store(at)
			return
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			return
		}
		// Calls that have time for one try only must not all spend it on a node that hangs.
		next := (at + 1) % int32(len(c.addresses))
		c.preferred.CompareAndSwap(at, next)
		at = next
		wait := randomBelow(bound)
		if hasDeadline {
			left := time.Until(lastTry)
			if left <= got.retryAfter {
				return
			}
			wait = shorter(wait, left)
		}
		if wait < got.retryAfter {
			wait = got.retryAfter
		}
		if !sleep(ctx, wait) {
			return
		}
	}
}

// try sends a request once. It goes around http.Client, which would follow redirects.
func (c *Client) try(ctx context.Context, address string, asked *request) reply {
	ctx, cancel := context.WithTimeout(ctx, c.options.TryTimeout+asked.poll)
	defer cancel()
	var isConnected atomic.Bool
	trace := &httptrace.ClientTrace{}
	trace.GotConn = func(httptrace.GotConnInfo) { isConnected.Store(true) }
	outgoing, err := c.build(ctx, address, asked)
	if err != nil {
		return reply{broken: err}
	}
	traced := outgoing.WithContext(httptrace.WithClientTrace(ctx, trace))
	response, err := c.transport.RoundTrip(traced)
	if err != nil {
		return reply{broken: fmt.Errorf("%s: %w", address, err), wasConnected: isConnected.Load()}
	}
	defer response.Body.Close()
	got := reply{
		status:       response.StatusCode,
		isReplayed:   response.Header.Get("Idempotency-Replayed") == "true",
		isMismatch:   response.Header.Get("Idempotency-Mismatch") == "true",
		wasConnected: true,
	}
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 32); err == nil {
		got.retryAfter = time.Duration(seconds) * time.Second
	}
	if got.body, err = io.ReadAll(response.Body); err != nil {
		got.broken = fmt.Errorf("%s: %w", address, err)
	}
	return got
}

func (c *Client) build(ctx context.Context, address string, asked *request) (*http.Request, error) {
	method := http.MethodGet
	if asked.body != nil {
		method = http.MethodPost
	}
	outgoing, err := http.NewRequestWithContext(
		ctx, method, address+asked.path, bytes.NewReader(asked.body))
	if err != nil {
		return nil, err
	}
	// Where a used connection breaks, net/http silently sends a request with an Idempotency-Key
	// again, and tells of the second try only. It cannot with a body that it cannot get anew; so
	// no POST has an empty one.
	outgoing.GetBody = nil
	for name, values := range asked.header {
		outgoing.Header[name] = values
	}
	token := c.options.Token
	if c.options.TokenFunc != nil {
		if token, err = c.options.TokenFunc(ctx); err != nil {
			// Not wrapped: the verdict of a call in there must not pass for that of this one.
			return nil, fmt.Errorf("no token: %v", err)
		}
	}
	if token != "" {
		outgoing.Header.Set("Authorization", "Bearer "+token)
	}
	return outgoing, nil
}

func shorter(one, other time.Duration) time.Duration {
	if one < other {
		return one
	}
	return other
}

// randomBelow avoids math/rand, which gives all processes the same numbers before Go 1.20.
func randomBelow(bound time.Duration) time.Duration {
	number, err := rand.Int(rand.Reader, big.NewInt(int64(bound)))
	if err != nil {
		return bound
	}
	return time.Duration(number.Int64())
}

// sleep tells whether the context has outlived the wait.
func sleep(ctx context.Context, wait time.Duration) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
