package config

import (
	"crypto/tls"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/docker/go-connections/tlsconfig"
)

// Default TCP ports of the API, as in dockerd.
const (
	plainPort = "2375"
	tlsPort   = "2376"
)

func (c *Config) usesTLS() bool { return c.TLSVerify || c.TLS != nil && *c.TLS }

// ServerTLS returns the TLS configuration of TCP hosts, or nil if TLS is off. It reads the certificate files.
func (c *Config) ServerTLS() (*tls.Config, error) {
	if !c.usesTLS() {
		return nil, nil
	}

	o := tlsconfig.Options{CertFile: c.TLSCert, KeyFile: c.TLSKey}
	for key, file := range map[string]string{"tlscert": c.TLSCert, "tlskey": c.TLSKey} {
		if file == "" {
			return nil, fmt.Errorf("TLS on TCP needs %q, the path of a PEM file", key)
		}
	}

	if c.TLSVerify {
		if c.TLSCACert == "" {
			return nil, fmt.Errorf("tlsverify needs %q, the path of a PEM file with the client CAs", "tlscacert")
		}

		o.CAFile = c.TLSCACert
		o.ClientAuth = tls.RequireAndVerifyClientCert
		o.ExclusiveRootPools = true
	}

	config, err := tlsconfig.Server(o)
	if err != nil {
		return nil, fmt.Errorf("TLS on TCP: %w", err)
	}

	config.NextProtos = []string{"http/1.1"} // attach hijacks the connection, which HTTP/2 cannot do
	return config, nil
}

// TCPAddr converts tcp://ADDRESS[:PORT] to host:port. It fails unless TLS is either on or explicitly off.
func (c *Config) TCPAddr(host string) (string, error) {
	addr := strings.TrimPrefix(host, "tcp://")
	if !c.usesTLS() && c.TLS == nil {
		return "", fmt.Errorf(`host %q: whoever reaches the API is root on this machine: set "tlsverify" with `+
			`"tlscacert", "tlscert" and "tlskey", or, to open it to everybody, "tls": false (--tls=false)`, host)
	}

	if addr == "" {
		addr = "127.0.0.1"
	}

	name, port, err := net.SplitHostPort(addr)
	if err != nil {
		name, port = strings.Trim(addr, "[]"), plainPort
		if c.usesTLS() {
			port = tlsPort
		}
	}

	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strings.ContainsAny(name, "/ ") {
		return "", fmt.Errorf("host %q: give it as tcp://ADDRESS:PORT", host)
	}

	return net.JoinHostPort(name, port), nil
}

// SecurityWarnings returns a warning for each TCP host that does not authenticate its clients.
func (c *Config) SecurityWarnings() []string {
	const risk = ": access to it is equivalent to root access on the host"

	var all []string
	for _, h := range c.Hosts {
		addr, isTCP := strings.CutPrefix(h, "tcp://")
		switch {
		case !isTCP || c.TLSVerify:
		case c.usesTLS():
			all = append(all, "API is accessible on https://"+addr+" without TLS client verification"+risk)
		default:
			all = append(all, "API is accessible on http://"+addr+" without encryption"+risk)
		}
	}

	return all
}
