package daemon

import (
	"context"
	"net"
	"os"

	"github.com/moby/moby/client"
)

const (
	// EnvNode is the environment variable that selects the node to forward requests to. The --node flag sets it.
	EnvNode = "SHOAL_NODE"
	// HeaderNode makes a manager forward the request to the named node; see internal/node.
	HeaderNode = "Shoal-Node"
)

// NewClient returns a client that connects like base and adds a header to every request. It honors [EnvNode] unless
// header is [HeaderNode].
func NewClient(base client.APIClient, header, value string) (*client.Client, error) {
	headers := map[string]string{header: value}
	if node := os.Getenv(EnvNode); node != "" && header != HeaderNode {
		headers[HeaderNode] = node
	}

	dial := base.Dialer()
	return client.New(
		client.WithDialContext(func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }),
		client.WithAPIVersion(base.ClientVersion()),
		client.WithHTTPHeaders(headers),
	)
}
