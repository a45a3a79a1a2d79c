package link

import "errors"

// bootPrefix starts a pseudo-protocol in the ALPN list, by which a node names the start of its machine. That tells
// apart two machines with copies of one disk, and so with one certificate.
const bootPrefix = "shoal-boot/"

// ErrClone is wrapped by the error with which [ServerConfig.AdmitBoot] refuses the second machine of a node.
var ErrClone = errors.New("two machines have the identity of one node")

// Boot returns the [DialConfig.Boot] of the node that dialed an accepted link.
func (l *Link) Boot() string { return l.boot }
