// Command shoal-wireguard runs WireGuard in user space, for kernels without it. It creates an interface in a given
// network namespace and sends the encrypted packets from its own. shoald runs it while the host has a task on an
// encrypted network, and configures keys and peers over its socket with WireGuard's configuration protocol.
//
// It is a separate process so that traffic keeps flowing while shoald restarts. It exits when its interface is
// removed.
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

// memoryLimit is the Go runtime's soft memory limit, in bytes. Each queued packet takes a 64 KB buffer.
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
	link, err := openDevice(args[0], args[1])
	if err != nil {
		return err
	}

	// Disable logging: while a link is down, every dropped packet would add a line to a file that is never rotated.
	dev := device.NewDevice(link, conn.NewDefaultBind(), device.NewLogger(device.LogLevelSilent, ""))
	defer dev.Close()

	control, err := listenControl(args[2])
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

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	select {
	case <-signals:
	case <-dev.Wait():
	}

	return nil
}

// openDevice creates the interface in the network namespace at the given path.
func openDevice(namespace, name string) (tun.Device, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	originalNS, err := netns.Get()
	if err != nil {
		return nil, err
	}
	defer originalNS.Close()

	targetNS, err := netns.GetFromPath(namespace)
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", namespace, err)
	}
	defer targetNS.Close()

	if err := netns.Set(targetNS); err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", namespace, err)
	}

	fd, err := createTUN(name)
	err = errors.Join(err, netns.Set(originalNS))
	if err != nil {
		return nil, err
	}

	link, _, err := tun.CreateUnmonitoredTUNFromFD(fd)
	if err != nil {
		return nil, err
	}

	return newBatchedTUN(link)
}

// createTUN creates a TUN interface in the calling thread's network namespace.
func createTUN(name string) (int, error) {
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
		return 0, fmt.Errorf("create interface %s: %w", name, err)
	}

	return fd, nil
}

// listenControl creates the control socket. Only root may use it, because it exposes the private key.
func listenControl(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	defer syscall.Umask(syscall.Umask(0o177))
	return net.Listen("unix", path)
}
