package ruleset

import "github.com/mdlayher/netlink"

// bufferBytes must hold a whole transaction and its responses: an acknowledgement per message and an echo of each
// rule, for which the kernel charges up to 2 KB each. With the default size, about thirty services cause ENOBUFS.
// This is enough for 4,000 services on one network, and the kernel allocates it only on demand.
const bufferBytes = 64 << 20

// LargeBuffers is a socket option that makes room for large transactions.
func LargeBuffers(c *netlink.Conn) error {
	if err := c.SetWriteBuffer(bufferBytes); err != nil {
		return err
	}
	return c.SetReadBuffer(bufferBytes)
}
