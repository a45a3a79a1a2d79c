// Command shoal-wireguard is WireGuard in user space, for hosts whose kernel has none: an interface in a network namespace
// whose packets leave, encrypted, by the namespace that the process is in. shoald starts it while the host has a task on an
// encrypted network, and tells it keys and nodes over its socket, in WireGuard's own configuration protocol.
//
// It is a process of its own so that the network goes on while shoald restarts. It ends when its interface is removed.
package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
)

// memoryLimit is from where on the garbage collector works harder, in bytes. Packets wait in buffers of 64 KB each.
const memoryLimit = 64 << 20

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "shoal-wireguard:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 3 {
		return errors.New("usage: shoal-wireguard NAMESPACE INTERFACE SOCKET; shoald starts it")
	}

	debug.SetMemoryLimit(memoryLimit)
	link, err := open(args[0], args[1])
	if err != nil {
		return err
	}

	// It would log every packet that cannot be sent while a link is down, into a file that nobody empties.
	dev := device.NewDevice(link, conn.NewDefaultBind(), device.NewLogger(device.LogLevelSilent, ""))
	defer dev.Close()
	control, err := listen(args[2])
	if err != nil {
		return err
	}
	defer control.Close()

	go func() {
		for {
			c, err := control.Accept()
			if err != nil {
				return
			}

			go dev.IpcHandle(c)
		}
	}()
	if err := dev.Up(); err != nil {
		return err
	}

	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGINT, syscall.SIGTERM)
	select {
	case <-end:
	case <-dev.Wait():
	}

	return nil
}

// open makes the interface in the namespace at the path.
func open(namespace, name string) (tun.Device, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := netns.Get()
	if err != nil {
		return nil, err
	}
	defer home.Close()

	there, err := netns.GetFromPath(namespace)
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", namespace, err)
	}
	defer there.Close()

	if err := netns.Set(there); err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", namespace, err)
	}

	fd, err := tunnel(name)
	if err = errors.Join(err, netns.Set(home)); err != nil {
		return nil, err
	}

	link, _, err := tun.CreateUnmonitoredTUNFromFD(fd)
	if err != nil {
		return nil, err
	}

	return batch(link)
}

// tunnel makes a TUN interface where the thread is.
func tunnel(name string) (int, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open /dev/net/tun: %w", err)
	}

	request, err := unix.NewIfreq(name)
	if err != nil {
		return 0, err
	}

	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return 0, fmt.Errorf("make interface %s: %w", name, err)
	}

	return fd, nil
}

// listen makes the socket, which the host's root alone may use: it tells the private key.
func listen(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	defer syscall.Umask(syscall.Umask(0o177))
	return net.Listen("unix", path)
}
