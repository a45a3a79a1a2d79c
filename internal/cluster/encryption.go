package cluster

import (
	"maps"
	"strconv"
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

// hasEncryptedOption reports whether a stored network's options enable encryption. Older versions stored false values
// for unencrypted networks; see [EffectiveOptions].
func hasEncryptedOption(options map[string]string) bool {
	v, ok := options[optionEncrypted]
	on, err := strconv.ParseBool(v)
	return ok && (on || err != nil)
}

// EffectiveOptions returns the driver options to store for a new network. As in Docker, any value of the encrypted
// option enables encryption, so a false one becomes true.
func EffectiveOptions(requested map[string]string) map[string]string {
	options := map[string]string{}
	maps.Copy(options, requested)
	if _, ok := options[optionEncrypted]; ok && !hasEncryptedOption(options) {
		options[optionEncrypted] = "true"
	}

	return options
}
