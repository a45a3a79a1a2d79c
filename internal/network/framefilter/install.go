package framefilter

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// priority identifies our filters among an interface's.
const priority = 83

// Install replaces the filters for the frames that arrive at and leave by an interface in the calling thread's
// namespace. A nil program changes nothing.
func Install(linkIndex int, arriving, leaving Program) error {
	err := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: linkIndex,
		Handle:    netlink.MakeHandle(0xffff, 0),
		Parent:    netlink.HANDLE_CLSACT,
	}})
	if err == nil || errors.Is(err, unix.EEXIST) {
		err = replaceFilter(linkIndex, netlink.HANDLE_MIN_INGRESS, arriving)
	}
	if err == nil {
		err = replaceFilter(linkIndex, netlink.HANDLE_MIN_EGRESS, leaving)
	}

	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("%w: load the kernel's modules sch_ingress and cls_bpf", err)
	}
	return err
}

// replaceFilter writes its own request, because the netlink library supports only eBPF.
func replaceFilter(linkIndex int, parent uint32, p Program) error {
	code, err := binary.Append(nil, binary.NativeEndian, p)
	if err != nil || p == nil {
		return err
	}

	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_BPF_OPS_LEN, nl.Uint16Attr(uint16(len(p))))
	options.AddRtAttr(nl.TCA_BPF_OPS, code)
	options.AddRtAttr(nl.TCA_BPF_FLAGS, nl.Uint32Attr(nl.TCA_BPF_FLAG_ACT_DIRECT))

	req := nl.NewNetlinkRequest(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK)
	req.AddData(&nl.TcMsg{
		Ifindex: int32(linkIndex),
		Handle:  1,
		Parent:  parent,
		Info:    netlink.MakeHandle(priority, nl.Swap16(unix.ETH_P_ALL)),
	})
	req.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("bpf")))
	req.AddData(options)

	_, err = req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
