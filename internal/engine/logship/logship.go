// Package logship sends container output to syslog, GELF, fluentd and journald, with the options and wire formats of
// Docker's log drivers.
//
// It validates options, formats lines and owns the connection. It does not buffer: after a failure, the caller
// resends the lines from disk.
package logship

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
)

// sendTimeout is how long a server may take to accept a batch of lines.
const sendTimeout = 10 * time.Second

// Container holds the metadata sent with each of a container's lines.
type Container struct {
	ID      string
	Name    string
	ImageID string
	Image   string
	Command string
	Created time.Time
	Tag     string            // the "tag" option, or its default
	Extra   map[string]string // selected labels and environment variables
}

// Sender sends lines to one server. It is not safe for concurrent use. If Send fails, any number of the lines may
// have been delivered, and the next call reconnects. An InvalidArgument error is permanent.
type Sender interface {
	Send(ctx context.Context, lines []engine.LogLine) error
	Close() error
}

// driver describes one log driver.
type driver struct {
	options []string // in addition to commonOptions
	open    func(opts map[string]string, c Container) (Sender, error)
}

func driverTable() map[string]driver {
	return map[string]driver{
		"syslog": {open: openSyslog, options: []string{
			"syslog-address", "syslog-facility", "syslog-format",
			"syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", "syslog-tls-skip-verify",
		}},
		"gelf": {open: openGELF, options: []string{
			"gelf-address", "gelf-compression-level", "gelf-compression-type",
			"gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay",
		}},
		"fluentd": {open: openFluentd, options: []string{
			"fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval",
			"fluentd-buffer-limit", "fluentd-max-retries", "fluentd-read-timeout", "fluentd-request-ack",
			"fluentd-retry-wait", "fluentd-sub-second-precision", "fluentd-write-timeout",
		}},
		"journald": {open: openJournald},
	}
}

// IsDriver reports whether this package implements the named driver.
func IsDriver(name string) bool { return driverTable()[name].open != nil }

// Drivers returns the drivers available on this host. It includes journald only if the journal is running.
func Drivers() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(driverTable())), func(name string) bool {
		return name == "journald" && !hasJournal()
	})
}

// commonOptions are accepted by every driver and interpreted by the caller.
var commonOptions = []string{
	"cache-compress", "cache-disabled", "cache-max-file", "cache-max-size",
	"env", "env-regex", "labels", "labels-regex", "max-buffer-size", "mode", "tag",
}

// Open returns a Sender for the named driver, which connects on the first Send. For invalid options it returns
// InvalidArgument with Docker's message.
func Open(name string, opts map[string]string, c Container) (Sender, error) {
	if err := CheckOptionNames(name, opts); err != nil {
		return nil, err
	}

	return driverTable()[name].open(opts, c)
}

// CheckOptionNames returns InvalidArgument if the driver or one of the options does not exist.
func CheckOptionNames(name string, opts map[string]string) error {
	d, ok := driverTable()[name]
	if !ok {
		return invalidf("logger: no log driver named '%s' is registered", name)
	}

	for _, k := range slices.Sorted(maps.Keys(opts)) {
		if !slices.Contains(commonOptions, k) && !slices.Contains(d.options, k) {
			return invalidf("unknown log opt '%s' for %s log driver", k, name)
		}
	}

	return nil
}

func invalidf(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

// parseAddress parses SCHEME://HOST[:PORT] or SCHEME://PATH, with port as the default. It returns the scheme, which
// must be one of schemes, and an address for package net.
func parseAddress(option, s, port string, schemes ...string) (network, addr string, err error) {
	u, err := url.Parse(s)
	if err != nil || !slices.Contains(schemes, u.Scheme) {
		return "", "", invalidf("%s should be in form proto://address (%s), got %q",
			option, strings.Join(schemes, ", "), s)
	}

	if strings.HasPrefix(u.Scheme, "unix") {
		if u.Path == "" {
			return "", "", invalidf("%s: %q names no socket", option, s)
		}

		return u.Scheme, u.Path, nil
	}

	if u.Path != "" && u.Path != "/" {
		return "", "", invalidf("%s: %q has a path, which only a Unix socket address may have", option, s)
	}
	if u.Hostname() == "" {
		return "", "", invalidf("%s: %q names no host", option, s)
	}

	if p := u.Port(); p != "" {
		port = p
	}

	if port == "" {
		return "", "", invalidf("%s: %q names no port", option, s)
	}

	return u.Scheme, net.JoinHostPort(u.Hostname(), port), nil
}

// lazyConn is a connection that is dialed on first use and redialed after a failure.
type lazyConn struct {
	dial func(context.Context) (net.Conn, error)
	conn net.Conn
}

func plainDialer(network, addr string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, addr) }
}

// withConn calls f with the connection, limited by sendTimeout. It closes the connection if f fails.
func (lc *lazyConn) withConn(ctx context.Context, f func(net.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	if lc.conn == nil {
		conn, err := lc.dial(ctx)
		if err != nil {
			return err
		}

		lc.conn = conn
	}

	deadline, _ := ctx.Deadline() // set above
	err := lc.conn.SetDeadline(deadline)
	if err == nil {
		conn := lc.conn // the callback may still run after Close
		stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
		err = f(conn)
		stop()
	}
	if err != nil {
		err = errors.Join(err, lc.Close())
	}

	return err
}

// Close implements Sender.
func (lc *lazyConn) Close() error {
	if lc.conn == nil {
		return nil
	}
	err := lc.conn.Close()
	lc.conn = nil
	return err
}

// lineText returns a line without its newline.
func lineText(l engine.LogLine) string { return strings.TrimSuffix(string(l.Line), "\n") }

// isPartial reports whether the line continues in the next one.
func isPartial(l engine.LogLine) bool { return len(l.Line) > 0 && l.Line[len(l.Line)-1] != '\n' }

// The syslog severities of stderr and stdout.
const (
	severityError = 3
	severityInfo  = 6
)

func severity(l engine.LogLine) int {
	if l.Stream == "stderr" {
		return severityError
	}
	return severityInfo
}

func hostname() (string, error) {
	name, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("get hostname: %w", err)
	}
	return name, nil
}
