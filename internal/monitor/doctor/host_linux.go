package doctor

import (
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/sockets"
)

// ThisHost returns the host that this process runs on. On systems other than Linux it returns nil.
func ThisHost() *Host {
	var uts unix.Utsname
	_ = unix.Uname(&uts) // cannot fail with a valid pointer
	return &Host{
		Root:              os.DirFS("/"),
		Release:           unix.ByteSliceToString(uts.Release[:]),
		Run:               runCommand,
		PortOwner:         sockets.Owner,
		Disk:              DiskUsage,
		ClockSynced:       clockSynced,
		MTU:               interfaceMTU,
		InterfaceWithAddr: interfaceWithAddr,
		Dial:              (&net.Dialer{Timeout: dialTimeout}).DialContext,
		Superuser:         os.Geteuid() == 0,
	}
}

// DiskUsage returns the usage of the file system that holds dir. Blocks reserved for root do not count as free.
func DiskUsage(dir string) (Disk, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return Disk{}, err
	}

	percent := func(used, left uint64) int {
		if used+left == 0 {
			return 0
		}

		return int((used*100 + used + left - 1) / (used + left)) // rounded up, as df does
	}

	return Disk{
		Used:       percent(s.Blocks-s.Bfree, s.Bavail),
		UsedInodes: percent(s.Files-s.Ffree, s.Ffree),
		Free:       s.Bavail * uint64(s.Bsize),
		Size:       s.Blocks * uint64(s.Bsize),
		Fault:      findDiskFault(dir, &s),
	}, nil
}

// clockSynced reads the kernel's synchronization flag, which NTP daemons maintain; see adjtimex(2).
func clockSynced() (bool, error) {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return false, err
	}
	return t.Status&unix.STA_UNSYNC == 0, nil
}

func interfaceMTU(name string) (int, error) {
	l, err := net.InterfaceByName(name)
	if err != nil {
		return 0, err
	}
	return l.MTU, nil
}

func interfaceWithAddr(a netip.Addr) string {
	links, _ := net.Interfaces() // an error counts as no match
	for _, l := range links {
		addrs, _ := l.Addrs()
		if slices.ContainsFunc(addrs, func(addr net.Addr) bool {
			p, err := netip.ParsePrefix(addr.String())
			return err == nil && p.Addr().Unmap() == a
		}) {
			return l.Name
		}
	}

	return ""
}
