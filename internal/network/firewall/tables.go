package firewall

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/mdlayher/netlink"
)

// NoNftError means that other programs filter packets, and that the program nft is missing to read their rules.
type NoNftError struct {
	// Tables names their tables, such as "ip filter".
	Tables []string
	// DropsForwarded means that a chain drops the forwarded packets that none of its rules accepts.
	DropsForwarded bool
}

// Error implements error.
func (e *NoNftError) Error() string {
	text := "the program nft is not installed, so the rules of " + strings.Join(e.Tables, ", ") + " were not looked at"
	if e.DropsForwarded {
		text += "; they drop forwarded packets by default"
	}
	return text
}

// From the kernel's netlink.h, netfilter.h and nf_tables.h. Package unix has them only on Linux, and the client is also
// built for other systems.
const (
	netlinkNetfilter = 12
	getChains        = 10<<8 | 4 // NFNL_SUBSYS_NFTABLES, NFT_MSG_GETCHAIN
	headerSize       = 4         // of struct nfgenmsg, which begins with the family

	attrTable, attrHook, attrPolicy = 1, 4, 5
	attrHookNumber                  = 1
	hookForward, policyDrop         = 2, 0
)

var ipFamilies = map[byte]string{1: "inet", 2: "ip", 10: "ip6"}

// checkUnfiltered asks the kernel whether another program has a base chain for IP packets in the calling thread's
// namespace. If so, it returns a [*NoNftError].
func checkUnfiltered() error {
	chains, err := dumpObjects(getChains, make([]byte, headerSize))
	if err != nil {
		return fmt.Errorf("list the host's packet filter: %w", err)
	}

	found := &NoNftError{}
	for _, m := range chains {
		if err := found.add(m.Data); err != nil {
			return fmt.Errorf("list the host's packet filter: %w", err)
		}
	}

	if len(found.Tables) == 0 {
		return nil
	}
	return found
}

func dumpObjects(request netlink.HeaderType, data []byte) ([]netlink.Message, error) {
	conn, err := netlink.Dial(netlinkNetfilter, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	return conn.Execute(netlink.Message{
		Header: netlink.Header{Type: request, Flags: netlink.Request | netlink.Dump},
		Data:   data,
	})
}

// add takes note of the chain that a message describes, if it is another program's base chain.
func (e *NoNftError) add(message []byte) error {
	if len(message) < headerSize {
		return syscall.EBADMSG
	}

	attrs, err := netlink.NewAttributeDecoder(message[headerSize:])
	if err != nil {
		return err
	}

	attrs.ByteOrder = binary.BigEndian
	var table string
	var isBase, forwards, drops bool
	for attrs.Next() {
		switch attrs.Type() {
		case attrTable:
			table = attrs.String()
		case attrPolicy:
			drops = attrs.Uint32() == policyDrop
		case attrHook:
			isBase = true
			attrs.Nested(func(hook *netlink.AttributeDecoder) error {
				for hook.Next() {
					forwards = forwards || hook.Type() == attrHookNumber && hook.Uint32() == hookForward
				}
				return nil
			})
		}
	}

	family := ipFamilies[message[0]]
	if isBase && family != "" && table != ownTable {
		e.DropsForwarded = e.DropsForwarded || forwards && drops
		if name := family + " " + table; !slices.Contains(e.Tables, name) {
			e.Tables = append(e.Tables, name)
		}
	}

	return attrs.Err()
}
