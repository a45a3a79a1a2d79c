package ruleset

import (
	"github.com/google/nftables"
	"github.com/mdlayher/netlink"

	"shoal.dev/shoal/internal/network/netns"
)

// Connect opens an nftables connection in ns with room for large transactions. The caller must call CloseLasting.
func Connect(ns *netns.Namespace) (*nftables.Conn, error) {
	return nftables.New(nftables.WithNetNSFd(ns.FD()), nftables.WithSockOptions(LargeBuffers), nftables.AsLasting())
}

// bufferBytes must hold a whole transaction and its responses: an acknowledgement per message and an echo of each
// rule, for which the kernel charges up to 2 KB each. With the default size, about thirty services cause ENOBUFS.
// This is enough for 4,000 services on one network, and the kernel allocates it only on demand.
const bufferBytes = 64 << 20

// LargeBuffers enlarges a socket's buffers for large transactions. Pass it to nftables.WithSockOptions.
func LargeBuffers(c *netlink.Conn) error {
	if err := c.SetWriteBuffer(bufferBytes); err != nil {
		return err
	}
	return c.SetReadBuffer(bufferBytes)
}
