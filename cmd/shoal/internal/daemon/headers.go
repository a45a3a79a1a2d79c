package daemon

import (
	"net/http"

	"github.com/docker/cli/cli/command"
)

// WithHeader returns a Cli whose requests through [Do] have these headers.
func WithHeader(cli command.Cli, header http.Header) command.Cli { return headerCli{cli, header} }

type headerCli struct {
	command.Cli
	header http.Header
}

func (c headerCli) Header() http.Header { return c.header.Clone() }
