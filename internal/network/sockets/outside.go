package sockets

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// emptyPacketSize is the size of an Ethernet frame with the headers of IPv4 and TCP, and no data.
const emptyPacketSize = 66

// CountOutsideData estimates how many bytes of data the network namespace of process pid has sent and received through
// the interface of its default route. Overlay networks have interfaces of their own. Unlike a list of sockets, this
// shows a connection that has already ended.
//
// Headers are left out, so that the keepalives of an idle connection count as nothing. Smaller packets, such as those
// of ARP, lower the results.
func CountOutsideData(pid int) (sent, received int64, err error) {
	routes, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/route", pid))
	if err != nil {
		return 0, 0, err
	}
	devices, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", pid))
	if err != nil {
		return 0, 0, err
	}

	sent, received = countData(string(devices), findDefaultInterface(string(routes)))
	return sent, received, nil
}

// findDefaultInterface reads /proc/net/route. It returns "" if there is no default route.
func findDefaultInterface(routes string) string {
	const maskColumn = 7
	for line := range strings.Lines(routes) {
		if f := strings.Fields(line); len(f) > maskColumn && f[maskColumn] == "00000000" {
			return f[0]
		}
	}
	return ""
}

// countData reads an interface's line of /proc/net/dev, which has eight counters for each direction.
func countData(devices, name string) (sent, received int64) {
	withoutHeaders := func(counters []string) int64 {
		size, _ := strconv.ParseInt(counters[0], 10, 64) // the kernel has printed both
		packets, _ := strconv.ParseInt(counters[1], 10, 64)
		return size - packets*emptyPacketSize
	}

	for line := range strings.Lines(devices) {
		device, counters, _ := strings.Cut(line, ":")
		if f := strings.Fields(counters); strings.TrimSpace(device) == name && len(f) >= 16 {
			return withoutHeaders(f[8:]), withoutHeaders(f)
		}
	}
	return 0, 0
}
