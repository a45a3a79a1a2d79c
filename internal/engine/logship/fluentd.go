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
	"net"
	"slices"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// fluentd implements the forward mode of Fluentd's forward protocol v1: [tag, [[time, record], ...], options] in
// MessagePack. Fluent Bit and Vector accept it too.
type fluentd struct {
	wire
	tag     string
	about   map[string]string
	precise bool // send nanosecond timestamps
	ack     bool // wait for the server to acknowledge each batch
}

func openFluentd(opts map[string]string, c Container) (Sender, error) {
	const port = "24224"
	at := opts["fluentd-address"]
	if at == "" {
		at = "tcp://127.0.0.1:" + port
	}

	if !bytes.Contains([]byte(at), []byte("://")) { // legacy form without a scheme
		at = "tcp://" + at
	}

	network, addr, err := address("fluentd-address", at, port, "tcp", "tls", "unix")
	if err != nil {
		return nil, err
	}

	f := &fluentd{
		wire:  wire{dial: plain(network, addr)},
		tag:   c.Tag,
		about: map[string]string{"container_id": c.ID, "container_name": "/" + c.Name},
	}
	maps.Copy(f.about, c.Extra)
	if network == "tls" {
		f.dial = func(ctx context.Context) (net.Conn, error) {
			return (&tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS12}}).DialContext(ctx, "tcp", addr)
		}
	}

	flags := map[string]*bool{
		"fluentd-sub-second-precision": &f.precise,
		"fluentd-request-ack":          &f.ack,
		"fluentd-async":                new(bool),
		"fluentd-async-connect":        new(bool),
	}
	for k, to := range flags {
		if v, set := opts[k]; set {
			if *to, err = strconv.ParseBool(v); err != nil {
				return nil, invalid("invalid value for %s: %q is neither true nor false", k, v)
			}
		}
	}

	return f, nil
}

// Send implements Sender.
func (f *fluentd) Send(ctx context.Context, lines []engine.LogLine) error {
	if len(lines) == 0 {
		return nil
	}

	var m msgpack
	m.array(3)
	m.text(f.tag)
	m.array(len(lines))
	for _, l := range lines {
		m.array(2)
		m.time(l.Time, f.precise)
		record := map[string]string{"source": l.Stream, "log": text(l)}
		maps.Copy(record, f.about)
		if partial(l) {
			record["partial_message"] = "true"
		}

		m.texts(record)
	}

	options := map[string]string{}
	if f.ack {
		var id [16]byte
		rand.Read(id[:]) // never fails
		options["chunk"] = base64.StdEncoding.EncodeToString(id[:])
	}

	m.texts(options)
	return f.use(ctx, func(conn net.Conn) error {
		if _, err := conn.Write(m.b); err != nil || !f.ack {
			return err
		}

		var want msgpack
		want.texts(map[string]string{"ack": options["chunk"]})
		got := make([]byte, len(want.b))
		for n := 0; n < len(got); {
			k, err := conn.Read(got[n:])
			if err != nil {
				return fmt.Errorf("the server does not confirm: %w", err)
			}

			n += k
		}

		if !bytes.Contains(got, []byte(options["chunk"])) {
			return fmt.Errorf("the server confirms something else")
		}

		return nil
	})
}

// msgpack encodes the subset of MessagePack that the forward protocol needs.
type msgpack struct{ b []byte }

func (m *msgpack) array(n int) {
	if n < 16 {
		m.b = append(m.b, 0x90|byte(n))
		return
	}
	m.b = binary.BigEndian.AppendUint32(append(m.b, 0xdd), uint32(n))
}

func (m *msgpack) text(s string) {
	switch n := len(s); {
	case n < 32:
		m.b = append(m.b, 0xa0|byte(n))
	case n < 1<<8:
		m.b = append(m.b, 0xd9, byte(n))
	default:
		m.b = binary.BigEndian.AppendUint32(append(m.b, 0xdb), uint32(n))
	}

	m.b = append(m.b, s...)
}

func (m *msgpack) texts(all map[string]string) {
	if n := len(all); n < 16 {
		m.b = append(m.b, 0x80|byte(n))
	} else {
		m.b = binary.BigEndian.AppendUint32(append(m.b, 0xdf), uint32(n))
	}

	for _, k := range slices.Sorted(maps.Keys(all)) {
		m.text(k)
		m.text(all[k])
	}
}

// writeTime appends t as Unix seconds or, with subSecond, as the protocol's EventTime.
func (m *msgpack) time(t time.Time, precise bool) {
	if precise {
		m.b = binary.BigEndian.AppendUint32(append(m.b, 0xd7, 0), uint32(t.Unix()))
		m.b = binary.BigEndian.AppendUint32(m.b, uint32(t.Nanosecond()))
		return
	}
	m.b = binary.BigEndian.AppendUint64(append(m.b, 0xcf), uint64(t.Unix()))
}
