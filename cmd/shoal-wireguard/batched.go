package main

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/tun"
)

// batchedTUN reads all queued packets in one call. wireguard-go reads one packet at a time and batches only by
// splitting large TCP segments. Overlay traffic consists of small VXLAN packets, each of which would otherwise pass
// through its queues, locks and system calls alone.
type batchedTUN struct {
	tun.Device
	raw syscall.RawConn
}

// virtioHeaderLen is the size of struct virtio_net_hdr, which the kernel prepends to each packet.
const virtioHeaderLen = 10

func newBatchedTUN(link tun.Device) (tun.Device, error) {
	raw, err := link.File().SyscallConn()
	if err != nil {
		return nil, err
	}

	// With offloads disabled, packets arrive segmented and checksummed, so the header can be ignored.
	controlErr := raw.Control(func(fd uintptr) { err = unix.IoctlSetInt(int(fd), unix.TUNSETOFFLOAD, 0) })
	if controlErr != nil || err != nil {
		return nil, fmt.Errorf("disable offloads: %w", errors.Join(controlErr, err))
	}

	return &batchedTUN{link, raw}, nil
}

// Read implements tun.Device. It waits for one packet and returns it with any others that are queued.
func (b *batchedTUN) Read(bufs [][]byte, sizes []int, offset int) (n int, err error) {
	closedErr := b.raw.Read(func(fd uintptr) bool {
		for n < len(bufs) {
			var got int
			got, err = unix.Read(int(fd), bufs[n][offset-virtioHeaderLen:])
			switch {
			case errors.Is(err, unix.EINTR):
			case err != nil:
				return n > 0 || !errors.Is(err, unix.EAGAIN)
			default:
				sizes[n] = max(0, got-virtioHeaderLen)
				n++
			}
		}

		return true
	})

	switch {
	case n > 0: // any error will recur on the next call
		return n, nil
	case closedErr != nil, errors.Is(err, unix.EBADFD):
		return 0, os.ErrClosed
	}

	return 0, err
}
