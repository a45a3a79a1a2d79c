//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"time"
)

const consolePort = "9000"

// runConsole runs `shoal console`, which listens only on the loopback address. Docker delivers a published port to the
// container's own address, so a proxy listens there. The console still checks each request's host and token.
func runConsole(ctx context.Context) error {
	console := &url.URL{Scheme: "http", Host: "127.0.0.1:" + consolePort}
	proxy := &http.Server{Handler: httputil.NewSingleHostReverseProxy(console), ReadHeaderTimeout: time.Minute}
	defer proxy.Close()

	address, err := findOwnAddress()
	if err != nil {
		return fmt.Errorf("finding the address of eth0: %w; run the image without --network", err)
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(address, consolePort))
	if err != nil {
		return err
	}
	go func() { _ = proxy.Serve(listener) }() // until Close

	cmd := exec.CommandContext(ctx, "shoal", "console", "--no-open", "--port", consolePort)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("shoal console: %w", err)
	}
	return nil
}

// findOwnAddress returns the IPv4 address that Docker gave the container.
func findOwnAddress() (string, error) {
	link, err := net.InterfaceByName("eth0")
	if err != nil {
		return "", err
	}
	addresses, err := link.Addrs()
	if err != nil {
		return "", err
	}

	for _, a := range addresses {
		if subnet, ok := a.(*net.IPNet); ok && subnet.IP.To4() != nil {
			return subnet.IP.String(), nil
		}
	}
	return "", fmt.Errorf("none of %v is IPv4", addresses)
}
