package daemon

import (
	"context"
	"net/http"

	"github.com/docker/cli/cli/command"
)

type switchKey struct{}

// WithSwitch returns a context whose requests through an API client have the header, with the value "true".
func WithSwitch(ctx context.Context, header string) context.Context {
	return context.WithValue(ctx, switchKey{}, header)
}

// AddSwitch is the request hook that every API client needs for [WithSwitch].
func AddSwitch(r *http.Request) error {
	if header, ok := r.Context().Value(switchKey{}).(string); ok {
		r.Header.Set(header, "true")
	}
	return nil
}

// WithHeader returns a Cli whose requests through [Do] have these headers.
func WithHeader(cli command.Cli, header http.Header) command.Cli { return headerCli{cli, header} }

type headerCli struct {
	command.Cli
	header http.Header
}

func (c headerCli) Header() http.Header { return c.header.Clone() }
