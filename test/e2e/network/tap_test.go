package network_test

import (
	"bytes"
	"encoding/binary"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// packetTap counts the packets on a host's link that contain given strings.
type packetTap struct {
	mu   sync.Mutex
	seen map[string]int
}

// startTap captures packets on eth0 of host n until the test finishes.
func startTap(tl *e2e.TestLab, n int, texts ...string) *packetTap {
	tl.T.Helper()
	fd := -1
	err := lab.Within("/run/netns/"+tl.Host(n).Namespace, func() (err error) {
		all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL}) // network byte order
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}

		link, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}

		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Index})
	})
	if err != nil {
		tl.T.Fatal(err)
	}

	file := os.NewFile(uintptr(fd), "tap")
	tl.T.Cleanup(func() { _ = file.Close() })
	p := &packetTap{seen: map[string]int{}}
	go func() {
		buf := make([]byte, 1<<16)
		for {
			n, err := file.Read(buf)
			if err != nil {
				return
			}

			for _, text := range texts {
				if bytes.Contains(buf[:n], []byte(text)) {
					p.mu.Lock()
					p.seen[text]++
					p.mu.Unlock()
				}
			}
		}
	}()
	return p
}

// count returns the number of packets that contained text.
func (p *packetTap) count(text string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen[text]
}

// reset clears the counts.
func (p *packetTap) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.seen)
}
