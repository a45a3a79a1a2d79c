// Package logship sends containers' output to log servers: syslog, GELF, fluentd and journald, with Docker's options and
// in the form that Docker's drivers of these names send.
//
// It decides which options are valid and how a line looks on its way. It owns the connection. It never keeps a line: one
// that was not taken is the caller's to send again, who has it on the disk.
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

// sendTime is how long a server may take to accept a batch of lines.
const sendTime = 10 * time.Second

// Container is what servers are told of a container with each of its lines.
type Container struct {
	ID, Name, ImageID, Image, Command string
	Created                           time.Time
	Tag                               string            // what the option tag says, or its default
	Extra                             map[string]string // chosen labels and variables
}

// Sender sends lines to one server, one call at a time. After an error of Send none, some or all of the lines have come
// through, and the next call connects anew. An error whose class is InvalidArgument is no matter of the connection: it
// will be the same the next time.
type Sender interface {
	Send(ctx context.Context, lines []engine.LogLine) error
	Close() error
}

// driver is how one kind of server is spoken to.
type driver struct {
	options []string // beside those of every driver
	open    func(opts map[string]string, c Container) (Sender, error)
}

func drivers() map[string]driver {
	return map[string]driver{
		"syslog": {[]string{"syslog-address", "syslog-facility", "syslog-format", "syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", "syslog-tls-skip-verify"}, openSyslog},
		"gelf":   {[]string{"gelf-address", "gelf-compression-level", "gelf-compression-type", "gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"}, openGELF},
		"fluentd": {[]string{"fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval", "fluentd-buffer-limit", "fluentd-max-retries",
			"fluentd-read-timeout", "fluentd-request-ack", "fluentd-retry-wait", "fluentd-sub-second-precision", "fluentd-write-timeout"}, openFluentd},
		"journald": {nil, openJournald},
	}
}

// Is says whether a driver is of this package.
func Is(name string) bool { return drivers()[name].open != nil }

// Names are the drivers that this host has, which are all but journald where systemd's journal does not run.
func Names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(drivers())), func(name string) bool { return name == "journald" && !hasJournal() })
}

// common are the options of every driver; what they mean is not this package's matter.
var common = []string{"cache-compress", "cache-disabled", "cache-max-file", "cache-max-size", "env", "env-regex", "labels", "labels-regex", "max-buffer-size", "mode", "tag"}

// Open prepares to send a container's lines; it connects with the first. It fails with InvalidArgument, in Docker's
// words, for options that cannot be.
func Open(name string, opts map[string]string, c Container) (Sender, error) {
	d, ok := drivers()[name]
	if !ok {
		return nil, invalid("logger: no log driver named '%s' is registered", name)
	}

	for _, k := range slices.Sorted(maps.Keys(opts)) {
		if !slices.Contains(common, k) && !slices.Contains(d.options, k) {
			return nil, invalid("unknown log opt '%s' for %s log driver", k, name)
		}
	}

	return d.open(opts, c)
}

// refusal is an error of the class InvalidArgument in Docker's words.
type refusal string

func (r refusal) Error() string { return string(r) }
func (refusal) Unwrap() error   { return errdefs.ErrInvalidArgument }

func invalid(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

// address reads SCHEME://HOST[:PORT] or SCHEME://PATH of one of the schemes. It returns a network and an address of
// package net; of "tcp+tls" the network is that.
func address(option, s, port string, schemes ...string) (network, addr string, err error) {
	u, err := url.Parse(s)
	if err != nil || !slices.Contains(schemes, u.Scheme) {
		return "", "", invalid("%s should be in form proto://address (%s), got %q", option, strings.Join(schemes, ", "), s)
	}

	if strings.HasPrefix(u.Scheme, "unix") {
		if u.Path == "" {
			return "", "", invalid("%s: %q names no socket", option, s)
		}

		return u.Scheme, u.Path, nil
	}

	if u.Path != "" && u.Path != "/" {
		return "", "", invalid("%s: %q has a path, but a server has none", option, s)
	}
	if u.Hostname() == "" {
		return "", "", invalid("%s: %q names no host", option, s)
	}

	if p := u.Port(); p != "" {
		port = p
	}

	if port == "" {
		return "", "", invalid("%s: %q names no port", option, s)
	}

	return u.Scheme, net.JoinHostPort(u.Hostname(), port), nil
}

// wire is a connection that is made when it is needed, and anew after a failure.
type wire struct {
	dial func(context.Context) (net.Conn, error)
	conn net.Conn
}

func plain(network, addr string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, addr) }
}

// use gives the connection to f, which ends in time. If it fails the connection is not used again.
func (w *wire) use(ctx context.Context, f func(net.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, sendTime)
	defer cancel()
	if w.conn == nil {
		conn, err := w.dial(ctx)
		if err != nil {
			return err
		}

		w.conn = conn
	}

	deadline, _ := ctx.Deadline() // it has one
	err := w.conn.SetDeadline(deadline)
	if err == nil {
		stop := context.AfterFunc(ctx, func() { _ = w.conn.SetDeadline(time.Now()) })
		err = f(w.conn)
		stop()
	}
	if err != nil {
		err = errors.Join(err, w.Close())
	}

	return err
}

// Close implements Sender.
func (w *wire) Close() error {
	if w.conn == nil {
		return nil
	}
	err := w.conn.Close()
	w.conn = nil
	return err
}

// text is a line without its end.
func text(l engine.LogLine) string { return strings.TrimSuffix(string(l.Line), "\n") }

// partial says whether the line goes on in the next.
func partial(l engine.LogLine) bool { return len(l.Line) > 0 && l.Line[len(l.Line)-1] != '\n' }

// The severities of syslog that streams have.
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
		return "", fmt.Errorf("the host's name: %w", err)
	}
	return name, nil
}
