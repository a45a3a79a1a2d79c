package logship

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/engine"
)

// fluentd implements the forward mode of Fluentd's forward protocol v1: [tag, [[time, record], ...], options] in
// MessagePack. Fluent Bit and Vector accept it too.
type fluentd struct {
	lazyConn
	tag       string
	metadata  map[string]string
	subSecond bool // send nanosecond timestamps
	ack       bool // wait for the server to acknowledge each batch
}

func openFluentd(opts map[string]string, c Container) (Sender, error) {
	const port = "24224"
	rawAddr := opts["fluentd-address"]
	if rawAddr == "" {
		rawAddr = "tcp://127.0.0.1:" + port
	}

	if !bytes.Contains([]byte(rawAddr), []byte("://")) { // legacy form without a scheme
		rawAddr = "tcp://" + rawAddr
	}

	network, addr, err := parseAddress("fluentd-address", rawAddr, port, "tcp", "tls", "unix")
	if err != nil {
		return nil, err
	}

	f := &fluentd{
		lazyConn: lazyConn{dial: plainDialer(network, addr)},
		tag:      c.Tag,
		metadata: map[string]string{"container_id": c.ID, "container_name": "/" + c.Name},
	}
	maps.Copy(f.metadata, c.Extra)
	if network == "tls" {
		f.dial = func(ctx context.Context) (net.Conn, error) {
			return (&tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS12}}).DialContext(ctx, "tcp", addr)
		}
	}

	flags := map[string]*bool{
		"fluentd-sub-second-precision": &f.subSecond,
		"fluentd-request-ack":          &f.ack,
		"fluentd-async":                new(bool),
		"fluentd-async-connect":        new(bool),
	}
	for k, field := range flags {
		if v, set := opts[k]; set {
			*field, err = strconv.ParseBool(v)
			if err != nil {
				return nil, invalidf("invalid value for %s: %q is neither true nor false", k, v)
			}
		}
	}

	return f, nil
}

// CheckTuning validates fluentd's buffer, retry and timeout options as Docker does. They have no effect, because the
// caller buffers and retries. [Open] does not check them, so they never keep an existing container from starting.
func CheckTuning(opts map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(opts)) {
		v := opts[k]
		if v == "" {
			continue
		}

		switch k {
		case "fluentd-buffer-limit":
			if _, err := units.RAMInBytes(v); err != nil {
				return invalidf("invalid value for %s: invalid size: '%s'", k, v)
			}
		case "fluentd-max-retries":
			if _, err := strconv.ParseUint(v, 10, 31); err != nil {
				return invalidf("invalid value for %s: %q must be a number from 0 to %d", k, v, math.MaxInt32)
			}
		case "fluentd-retry-wait", "fluentd-read-timeout", "fluentd-write-timeout":
			if d, err := time.ParseDuration(v); err != nil || d < 0 {
				return invalidf("invalid value for %s: %q must be a non-negative duration, such as 1s", k, v)
			}
		case "fluentd-async-reconnect-interval":
			if d, err := time.ParseDuration(v); err != nil || d != 0 && d < time.Second/10 || d > 10*time.Second {
				return invalidf("invalid value for %s: %q must be between 100ms and 10s", k, v)
			}
		}
	}

	return nil
}

// Send implements Sender.
func (f *fluentd) Send(ctx context.Context, lines []engine.LogLine) error {
	if len(lines) == 0 {
		return nil
	}

	var m msgpack
	m.writeArrayHeader(3)
	m.writeString(f.tag)
	m.writeArrayHeader(len(lines))
	for _, l := range lines {
		m.writeArrayHeader(2)
		m.writeTime(l.Time, f.subSecond)
		record := map[string]string{"source": l.Stream, "log": lineText(l)}
		maps.Copy(record, f.metadata)
		if isPartial(l) || l.Partial.Last {
			record["partial_message"] = "true"
		}

		if p := l.Partial; p.ID != "" {
			record["partial_id"] = p.ID
			record["partial_ordinal"] = strconv.Itoa(p.Ordinal)
			record["partial_last"] = strconv.FormatBool(p.Last)
		}

		m.writeMap(record)
	}

	options := map[string]string{}
	if f.ack {
		var id [16]byte
		rand.Read(id[:]) // never fails
		options["chunk"] = base64.StdEncoding.EncodeToString(id[:])
	}

	m.writeMap(options)
	return f.withConn(ctx, func(conn net.Conn) error {
		if _, err := conn.Write(m.buf); err != nil || !f.ack {
			return err
		}

		var want msgpack
		want.writeMap(map[string]string{"ack": options["chunk"]})
		got := make([]byte, len(want.buf))
		for n := 0; n < len(got); {
			k, err := conn.Read(got[n:])
			if err != nil {
				return fmt.Errorf("no acknowledgment from the server: %w", err)
			}

			n += k
		}

		if !bytes.Contains(got, []byte(options["chunk"])) {
			return fmt.Errorf("the server acknowledged a different batch")
		}

		return nil
	})
}

// msgpack encodes the subset of MessagePack that the forward protocol needs.
type msgpack struct{ buf []byte }

func (m *msgpack) writeArrayHeader(n int) {
	if n < 16 {
		m.buf = append(m.buf, 0x90|byte(n))
		return
	}
	m.buf = binary.BigEndian.AppendUint32(append(m.buf, 0xdd), uint32(n))
}

func (m *msgpack) writeString(s string) {
	switch n := len(s); {
	case n < 32:
		m.buf = append(m.buf, 0xa0|byte(n))
	case n < 1<<8:
		m.buf = append(m.buf, 0xd9, byte(n))
	default:
		m.buf = binary.BigEndian.AppendUint32(append(m.buf, 0xdb), uint32(n))
	}

	m.buf = append(m.buf, s...)
}

func (m *msgpack) writeMap(all map[string]string) {
	if n := len(all); n < 16 {
		m.buf = append(m.buf, 0x80|byte(n))
	} else {
		m.buf = binary.BigEndian.AppendUint32(append(m.buf, 0xdf), uint32(n))
	}

	for _, k := range slices.Sorted(maps.Keys(all)) {
		m.writeString(k)
		m.writeString(all[k])
	}
}

// writeTime appends t as Unix seconds or, with subSecond, as the protocol's EventTime.
func (m *msgpack) writeTime(t time.Time, subSecond bool) {
	if subSecond {
		m.buf = binary.BigEndian.AppendUint32(append(m.buf, 0xd7, 0), uint32(t.Unix()))
		m.buf = binary.BigEndian.AppendUint32(m.buf, uint32(t.Nanosecond()))
		return
	}
	m.buf = binary.BigEndian.AppendUint64(append(m.buf, 0xcf), uint64(t.Unix()))
}
