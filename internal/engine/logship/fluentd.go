package logship

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/docker/go-units"
	"github.com/hashicorp/go-msgpack/v2/codec"

	"shoal.dev/shoal/internal/engine"
)

// maxAckBytes bounds what is read of the server's acknowledgment, which has about 30 bytes.
const maxAckBytes = 1 << 10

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

	var events [][]any
	for _, l := range lines {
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

		events = append(events, []any{f.formatTime(l.Time), record})
	}

	options := map[string]string{}
	if f.ack {
		var id [16]byte
		rand.Read(id[:]) // never fails
		options["chunk"] = base64.StdEncoding.EncodeToString(id[:])
	}

	format := &codec.MsgpackHandle{WriteExt: true} // the current specification, which has extensions
	var message []byte
	if err := codec.NewEncoderBytes(&message, format).Encode([]any{f.tag, events, options}); err != nil {
		return err
	}

	return f.withConn(ctx, func(conn net.Conn) error {
		if _, err := conn.Write(message); err != nil || !f.ack {
			return err
		}

		var answer struct {
			Ack string `codec:"ack"`
		}
		if err := codec.NewDecoder(io.LimitReader(conn, maxAckBytes), format).Decode(&answer); err != nil {
			return fmt.Errorf("no acknowledgment from the server: %w", err)
		}
		if answer.Ack != options["chunk"] {
			return fmt.Errorf("the server acknowledged a different batch")
		}

		return nil
	})
}

// formatTime returns t as Unix seconds or, with subSecond, as the protocol's EventTime.
func (f *fluentd) formatTime(t time.Time) any {
	if !f.subSecond {
		return uint64(t.Unix())
	}
	return &codec.RawExt{Data: binary.BigEndian.AppendUint64(nil, uint64(t.Unix())<<32|uint64(t.Nanosecond()))}
}
