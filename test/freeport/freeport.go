// Package freeport gives a test an address on which it can listen later. A port that the kernel has chosen will not do:
// once its listener is closed, any connection on the machine may get it.
package freeport

import (
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
)

// The kernel chooses no port in this range by itself.
const (
	firstPort = 10000
	portCount = 20000
)

// tried counts the ports that this process has tried, so that no test gets the address of a recent one.
var tried atomic.Int64

// Address returns a TCP address on 127.0.0.1 that no other caller gets until the test ends, also in another process.
// It holds the UDP port of that number meanwhile, so the address does not suit a server of HTTP/3.
func Address(t testing.TB) string {
	t.Helper()
	for range portCount {
		address := fmt.Sprint("127.0.0.1:", firstPort+(int64(os.Getpid())*100+tried.Add(1))%portCount)

		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		t.Cleanup(func() { reservation.Close() })

		if listener, err := net.Listen("tcp", address); err == nil {
			listener.Close()
			return address
		}
	}

	t.Fatal("no port of 127.0.0.1 is free")
	return ""
}
