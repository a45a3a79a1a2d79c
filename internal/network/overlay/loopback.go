package overlay

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Byte offsets in an Ethernet frame with an IPv4 packet.
const (
	frameTypeOffset        = 12
	frameSourceOffset      = 26
	frameDestinationOffset = 30
)

// Classic BPF instructions (Documentation/networking/filter.rst). A jump skips Jt instructions if its comparison
// holds, and Jf otherwise.
const (
	bpfLoad8       = unix.BPF_LD | unix.BPF_B | unix.BPF_ABS
	bpfLoad16      = unix.BPF_LD | unix.BPF_H | unix.BPF_ABS
	bpfJumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	bpfJumpIfAny   = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
	bpfReturn      = unix.BPF_RET | unix.BPF_K
)

// loopbackFilterPriority identifies our filter among an interface's tc filters.
const loopbackFilterPriority = 83

// loopbackFilter drops packets from or to 127.0.0.0/8. The kernel has removed one VLAN tag by then. A further priority
// tag (VLAN 0) could hide such a packet, so that is dropped too.
var loopbackFilter = []unix.SockFilter{
	{Code: bpfLoad16, K: frameTypeOffset},
	{Code: bpfJumpIfEqual, K: unix.ETH_P_8021Q, Jt: 1},
	{Code: bpfJumpIfEqual, K: unix.ETH_P_8021AD, Jf: 3}, // untagged: check for IPv4
	{Code: bpfLoad16, K: frameTypeOffset + 2},
	{Code: bpfJumpIfAny, K: 0x0fff, Jt: 7}, // has a VLAN ID: pass
	{Code: bpfReturn, K: uint32(netlink.TC_ACT_SHOT)},

	{Code: bpfJumpIfEqual, K: unix.ETH_P_IP, Jf: 5}, // not IPv4: pass
	{Code: bpfLoad8, K: frameSourceOffset},
	{Code: bpfJumpIfEqual, K: 127, Jt: 2}, // drop
	{Code: bpfLoad8, K: frameDestinationOffset},
	{Code: bpfJumpIfEqual, K: 127, Jf: 1},
	{Code: bpfReturn, K: uint32(netlink.TC_ACT_SHOT)},

	{Code: bpfReturn, K: math.MaxUint32}, // TC_ACT_UNSPEC: pass to the next filter
}

// ensureLoopbackFilter keeps packets that arrive on a host interface away from the host's loopback addresses, which
// route_localnet exposes. The nftables ruleset does the same, but a tc filter survives "nft flush ruleset" while the
// daemon is down. A kernel without tc support relies on the ruleset alone, so a failure is only logged, once.
//
// The filter belongs on a bridge's ports, not on the bridge: with br_netfilter, legitimate replies are translated back
// to 127.0.0.1 before they reach the bridge's own interface.
func (set *sandboxSet) ensureLoopbackFilter(l netlink.Link) {
	index := l.Attrs().Index
	err := set.nl.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: index,
		Handle:    netlink.MakeHandle(0xffff, 0),
		Parent:    netlink.HANDLE_CLSACT,
	}})
	if err == nil || errors.Is(err, unix.EEXIST) {
		err = set.host.Do(func() error { return addLoopbackFilter(index) })
	}

	if err != nil && !errors.Is(err, unix.EEXIST) {
		set.filterWarning.Do(func() {
			set.cfg.Log.Warn("only nftables protects the host's loopback addresses: load sch_ingress and cls_bpf",
				"interface", l.Attrs().Name, "error", err)
		})
	}
}

// addLoopbackFilter adds the filter in the calling thread's namespace. The netlink library supports only eBPF.
func addLoopbackFilter(linkIndex int) error {
	program, err := binary.Append(nil, binary.NativeEndian, loopbackFilter)
	if err != nil {
		return err
	}

	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_BPF_OPS_LEN, nl.Uint16Attr(uint16(len(loopbackFilter))))
	options.AddRtAttr(nl.TCA_BPF_OPS, program)
	options.AddRtAttr(nl.TCA_BPF_FLAGS, nl.Uint32Attr(nl.TCA_BPF_FLAG_ACT_DIRECT))

	req := nl.NewNetlinkRequest(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	req.AddData(&nl.TcMsg{
		Ifindex: int32(linkIndex),
		Handle:  1,
		Parent:  netlink.HANDLE_MIN_INGRESS,
		Info:    netlink.MakeHandle(loopbackFilterPriority, nl.Swap16(unix.ETH_P_ALL)),
	})
	req.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("bpf")))
	req.AddData(options)

	_, err = req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
