package config

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/docker/go-connections/tlsconfig"
	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/lib/textfile"
)

// minHistorySize has room for two series.
const minHistorySize = 1 << 20

// tokenPattern matches text that fits into a header and is too long to guess.
var tokenPattern = regexp.MustCompile(`^[!-~]{16,}$`)

// autoSize leaves a size to the disk budget.
const autoSize = "auto"

func (c *Config) validateMetrics() error {
	size, err := units.RAMInBytes(c.HistorySize)
	isValid := err == nil && (size == 0 || size >= minHistorySize)
	if !isValid && c.HistorySize != autoSize {
		return fmt.Errorf(`history-size: %q: give a size of at least "1MB", or "0" to keep no history`, c.HistorySize)
	}
	if c.MetricsAddr == "" {
		return nil
	}

	host, port, _ := net.SplitHostPort(c.MetricsAddr) // both are empty after an error
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf(`metrics-addr: %q: give it as ADDRESS:PORT, such as "127.0.0.1:9323"`, c.MetricsAddr)
	}

	isLoopback := strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
	if !isLoopback && c.MetricsTokenFile == "" {
		return fmt.Errorf(`metrics-addr: %q would show the swarm's services to the network: `+
			`set "metrics-token-file", or listen on 127.0.0.1`, c.MetricsAddr)
	}

	_, _, err = c.MetricsAccess()
	return err
}

// MetricsAccess reads the bearer token and the certificate of MetricsAddr. Each is zero if it is not configured.
func (c *Config) MetricsAccess() (token string, config *tls.Config, err error) {
	if c.MetricsTokenFile != "" {
		data, err := os.ReadFile(c.MetricsTokenFile)
		if err != nil {
			return "", nil, fmt.Errorf("metrics-token-file: %w", err)
		}

		token = strings.TrimSpace(textfile.Decode(data))
		if !tokenPattern.MatchString(token) {
			return "", nil, fmt.Errorf("metrics-token-file: %s must hold one word of at least 16 ASCII characters, "+
				`such as the output of "openssl rand -hex 16"`, c.MetricsTokenFile)
		}
	}

	if c.TLSCert != "" {
		config, err = tlsconfig.Server(tlsconfig.Options{CertFile: c.TLSCert, KeyFile: c.TLSKey})
		if err != nil {
			return "", nil, fmt.Errorf("TLS on metrics-addr: %w", err)
		}
	}

	return token, config, nil
}
