package main

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/tun"
)

// batched reads as many packets from the interface as there are. The library reads one at a time, which is a large one of
// TCP that it cuts up; of the swarm's networks come tunnels' packets, which are small ones already, and each would go its own
// way through queues, locks and system calls.
type batched struct {
	tun.Device
	raw syscall.RawConn
}

// headerLen is the length of what the kernel puts before each packet, struct virtio_net_hdr.
const headerLen = 10

func batch(link tun.Device) (tun.Device, error) {
	raw, err := link.File().SyscallConn()
	if err != nil {
		return nil, err
	}

	// Without offloads the kernel gives packets that are cut up and have their checksums, so that the header says nothing.
	if e := raw.Control(func(fd uintptr) { err = unix.IoctlSetInt(int(fd), unix.TUNSETOFFLOAD, 0) }); e != nil || err != nil {
		return nil, fmt.Errorf("switch offloads off: %w", errors.Join(e, err))
	}

	return &batched{link, raw}, nil
}

// Read implements tun.Device. It waits for one packet and takes those that are there with it.
func (b *batched) Read(bufs [][]byte, sizes []int, offset int) (n int, err error) {
	closed := b.raw.Read(func(fd uintptr) bool {
		for n < len(bufs) {
			var got int
			switch got, err = unix.Read(int(fd), bufs[n][offset-headerLen:]); {
			case errors.Is(err, unix.EINTR):
			case err != nil:
				return n > 0 || !errors.Is(err, unix.EAGAIN)
			default:
				sizes[n] = max(0, got-headerLen)
				n++
			}
		}

		return true
	})
	switch {
	case n > 0: // an error comes again
		return n, nil
	case closed != nil, errors.Is(err, unix.EBADFD):
		return 0, os.ErrClosed
	}

	return 0, err
}
