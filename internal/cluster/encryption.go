package cluster

import (
	"strconv"

	"github.com/moby/moby/api/types/network"
)

// Encryption holds a node's WireGuard parameters for encrypted networks. The zero value means that the node has not
// reported them yet or that its version lacks support; it then gets no tasks on encrypted networks.
type Encryption struct {
	// Key is the node's public key, in base64. The private key never leaves the node.
	Key string `json:",omitempty"`
	// Port is the UDP port on which the node receives encrypted traffic.
	Port uint16 `json:",omitempty"`
	// Failure is why the node cannot encrypt; "" if it can.
	Failure string `json:",omitempty"`
}

// Available reports whether the node can run tasks on encrypted networks.
func (e Encryption) Available() bool { return e.Key != "" && e.Failure == "" }

// UnavailableReason returns the reason why the node cannot run tasks on encrypted networks.
func (e Encryption) UnavailableReason() string {
	if e.Failure != "" {
		return e.Failure
	}
	return "its version of Shoal does not support it, or it has not reported a key yet"
}

// Encrypted reports whether the network's traffic is encrypted between nodes.
func (n *Network) Encrypted() bool { return hasEncryptedOption(n.DriverState.Options) }

// hasEncryptedOption reports whether options enable encryption. As in Docker, an empty value means true.
func hasEncryptedOption(options map[string]string) bool {
	v, ok := options[optionEncrypted]
	on, err := strconv.ParseBool(v)
	return ok && (on || err != nil)
}

// validateEncryption checks the encrypted option of a new network.
func validateEncryption(r network.CreateRequest) error {
	v := r.Options[optionEncrypted]
	if _, err := strconv.ParseBool(v); v != "" && err != nil {
		return invalidArgument("invalid value %q for option %s: must be true, false, or empty for true",
			v, optionEncrypted)
	}
	return nil
}
