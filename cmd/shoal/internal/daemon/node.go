package daemon

import (
	"context"
	"net"
	"os"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
)

// EnvNode is the environment variable that selects the node to forward requests to. The --node flag sets it.
const EnvNode = "SHOAL_NODE"

// NewClient returns a client that connects like base and adds a header to every request. It honors [EnvNode] unless
// header is [shoalapi.HeaderNode].
func NewClient(base client.APIClient, header, value string) (*client.Client, error) {
	return NewClientWith(base, map[string]string{header: value})
}

// NewClientWith is [NewClient] for several headers. It takes the map over.
func NewClientWith(base client.APIClient, headers map[string]string) (*client.Client, error) {
	if node := os.Getenv(EnvNode); node != "" && headers[shoalapi.HeaderNode] == "" {
		headers[shoalapi.HeaderNode] = node
	}

	dial := base.Dialer()
	return client.New(
		client.WithDialContext(func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }),
		client.WithAPIVersion(base.ClientVersion()),
		client.WithHTTPHeaders(headers),
		AsOwnClient(),
	)
}

// AsOwnClient returns the option by which a daemon tells Shoal's client from Docker's; see [shoalapi.IsOwnClient].
func AsOwnClient() client.Opt { return client.WithUserAgent(shoalapi.UserAgent(release.Version())) }
