package logship

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// facilities holds the facility names, indexed by code (RFC 5424, table 1). Unnamed codes are "".
var facilities = []string{
	"kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news",
	"uucp", "cron", "authpriv", "ftp", "", "", "", "",
	"local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
}

func parseFacility(s string) (int, error) {
	if s == "" {
		s = "daemon"
	}

	if i := slices.Index(facilities, s); i >= 0 {
		return i, nil
	}
	if n, err := strconv.Atoi(s); err == nil && n >= 0 && n < len(facilities) {
		return n, nil
	}

	return 0, invalidf("invalid syslog facility")
}

// syslogFormat formats one message with the line's timestamp in local time. RFC 3164 omits the year.
type syslogFormat func(priority int, host, tag string, l engine.LogLine) string

func syslogFormats() map[string]syslogFormat {
	rfc5424 := func(stamp string) syslogFormat {
		return func(priority int, host, tag string, l engine.LogLine) string {
			return fmt.Sprintf("<%d>1 %s %s %s %d %s - %s",
				priority, l.Time.Local().Format(stamp), host, tag, os.Getpid(), tag, lineText(l))
		}
	}

	return map[string]syslogFormat{
		"": func(priority int, _, tag string, l engine.LogLine) string { // the local socket's format
			return fmt.Sprintf("<%d>%s %s[%d]: %s",
				priority, l.Time.Local().Format(time.Stamp), tag, os.Getpid(), lineText(l))
		},
		"rfc3164": func(priority int, host, tag string, l engine.LogLine) string {
			return fmt.Sprintf("<%d>%s %s %s[%d]: %s",
				priority, l.Time.Local().Format(time.Stamp), host, tag, os.Getpid(), lineText(l))
		},
		"rfc5424":      rfc5424(time.RFC3339),
		"rfc5424micro": rfc5424("2006-01-02T15:04:05.000000Z07:00"),
	}
}

type syslog struct {
	lazyConn
	priority      int // the facility bits
	host, tag     string
	format        syslogFormat
	stream        bool // terminate each message with a newline
	octetCounting bool // prefix each message with its length (RFC 5425)
}

func openSyslog(opts map[string]string, c Container) (Sender, error) {
	f, err := parseFacility(opts["syslog-facility"])
	if err != nil {
		return nil, err
	}

	format, ok := syslogFormats()[opts["syslog-format"]]
	if !ok {
		return nil, invalidf("invalid syslog format")
	}

	host, err := hostname()
	if err != nil {
		return nil, err
	}

	s := &syslog{
		priority: f << 3,
		host:     host,
		tag:      c.Tag,
		format:   format,
	}
	if opts["syslog-address"] == "" {
		s.dial = dialLocalSyslog
		return s, nil
	}

	network, addr, err := parseAddress("syslog-address", opts["syslog-address"],
		"514", "udp", "tcp", "tcp+tls", "unix", "unixgram")
	if err != nil {
		return nil, err
	}

	s.stream = network != "udp" && network != "unixgram"
	s.dial = plainDialer(network, addr)
	if network == "unix" { // may be a stream or a datagram socket
		s.dial = func(ctx context.Context) (net.Conn, error) { return dialUnix(ctx, addr) }
		s.stream = false // see Send
	}

	if network == "tcp+tls" {
		config, err := syslogTLSConfig(opts)
		if err != nil {
			return nil, err
		}

		s.octetCounting = opts["syslog-format"] == "rfc5424" || opts["syslog-format"] == "rfc5424micro"
		s.dial = func(ctx context.Context) (net.Conn, error) {
			return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", addr)
		}
	}

	return s, nil
}

func syslogTLSConfig(opts map[string]string) (*tls.Config, error) {
	_, skip := opts["syslog-tls-skip-verify"] // the value is ignored, as in Docker
	config := &tls.Config{InsecureSkipVerify: skip, MinVersion: tls.VersionTLS12}
	if file := opts["syslog-tls-ca-cert"]; file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, invalidf("syslog-tls-ca-cert: %s", err)
		}

		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, invalidf("syslog-tls-ca-cert: %s holds no certificate", file)
		}
	}

	if opts["syslog-tls-cert"] != "" || opts["syslog-tls-key"] != "" {
		cert, err := tls.LoadX509KeyPair(opts["syslog-tls-cert"], opts["syslog-tls-key"])
		if err != nil {
			return nil, invalidf("syslog-tls-cert: %s", err)
		}

		config.Certificates = []tls.Certificate{cert}
	}

	return config, nil
}

// dialLocalSyslog connects to the host's syslog socket.
func dialLocalSyslog(ctx context.Context) (conn net.Conn, err error) {
	for _, path := range []string{"/dev/log", "/var/run/syslog", "/var/run/log"} {
		conn, err = dialUnix(ctx, path)
		if err == nil {
			return conn, nil
		}
	}
	return nil, fmt.Errorf("no syslog server on this host: %w", err)
}

func dialUnix(ctx context.Context, path string) (net.Conn, error) {
	conn, err := plainDialer("unixgram", path)(ctx)
	if err != nil {
		conn, err = plainDialer("unix", path)(ctx)
	}
	return conn, err
}

// Send implements Sender.
func (s *syslog) Send(ctx context.Context, lines []engine.LogLine) error {
	return s.withConn(ctx, func(conn net.Conn) error {
		stream := s.stream || conn.RemoteAddr().Network() == "unix"
		var b bytes.Buffer
		for _, l := range lines {
			if lineText(l) == "" {
				continue // as in Docker
			}

			m := s.format(s.priority|severity(l), s.host, s.tag, l)
			switch {
			case s.octetCounting:
				fmt.Fprintf(&b, "%d %s", len(m), m)
			case stream:
				b.WriteString(m + "\n")
			default:
				if _, err := conn.Write([]byte(m)); err != nil {
					return err
				}
			}
		}

		if b.Len() == 0 {
			return nil
		}

		_, err := conn.Write(b.Bytes())
		return err
	})
}
