package logship

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"net"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// Over UDP, GELF splits a message that exceeds a datagram into at most 128 chunks.
const (
	gelfChunkSize  = 1420 - gelfHeaderSize
	gelfHeaderSize = 12
	maxGELFChunks  = 128
)

type gelf struct {
	lazyConn
	udp      bool
	host     string
	metadata map[string]any
	compress func([]byte) ([]byte, error) // nil for no compression
}

func openGELF(opts map[string]string, c Container) (Sender, error) {
	if opts["gelf-address"] == "" {
		return nil, invalidf("gelf-address is a required parameter")
	}

	network, addr, err := parseAddress("gelf-address", opts["gelf-address"], "", "udp", "tcp")
	if err != nil {
		return nil, err
	}

	host, err := hostname()
	if err != nil {
		return nil, err
	}

	g := &gelf{
		lazyConn: lazyConn{dial: plainDialer(network, addr)},
		udp:      network == "udp",
		host:     host,
		metadata: map[string]any{
			"_container_id":   c.ID,
			"_container_name": c.Name,
			"_image_id":       c.ImageID,
			"_image_name":     c.Image,
			"_command":        c.Command,
			"_tag":            c.Tag,
			"_created":        c.Created.UTC().Format(time.RFC3339Nano),
		},
	}
	for k, v := range c.Extra {
		if k != "id" { // "_id" is reserved
			g.metadata["_"+k] = v
		}
	}

	for _, k := range []string{"gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"} {
		if v, set := opts[k]; set {
			if n, err := strconv.Atoi(v); g.udp || err != nil || n < 0 {
				return nil, invalidf("%q must be a positive integer, with TCP only", k)
			}
		}
	}

	level := gzip.BestSpeed
	if v, set := opts["gelf-compression-level"]; set {
		level, err = strconv.Atoi(v)
		if !g.udp || err != nil || level < gzip.DefaultCompression || level > gzip.BestCompression {
			return nil, invalidf("unknown value %q for log opt \"gelf-compression-level\" for gelf log driver", v)
		}
	}

	kind, set := opts["gelf-compression-type"]
	if set && !g.udp {
		return nil, invalidf("compression is only supported on UDP")
	}

	switch kind {
	case "", "gzip":
		if g.udp {
			g.compress = newCompressor(func(w io.Writer) (io.WriteCloser, error) {
				return gzip.NewWriterLevel(w, level)
			})
		}
	case "zlib":
		g.compress = newCompressor(func(w io.Writer) (io.WriteCloser, error) { return zlib.NewWriterLevel(w, level) })
	case "none":
	default:
		return nil, invalidf("unknown value %q for log opt \"gelf-compression-type\" for gelf log driver", kind)
	}

	return g, nil
}

func newCompressor(open func(io.Writer) (io.WriteCloser, error)) func([]byte) ([]byte, error) {
	return func(b []byte) ([]byte, error) {
		var out bytes.Buffer
		w, err := open(&out)
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(b); err != nil {
			return nil, err
		}

		err = w.Close()
		return out.Bytes(), err
	}
}

func (g *gelf) encodeMessage(l engine.LogLine) ([]byte, error) {
	m := map[string]any{
		"version":       "1.1",
		"host":          g.host,
		"short_message": lineText(l),
		"level":         severity(l),
		"timestamp":     json.Number(strconv.FormatFloat(float64(l.Time.UnixMilli())/1000, 'f', 3, 64)),
	}
	for k, v := range g.metadata {
		m[k] = v
	}
	return json.Marshal(m)
}

// Send implements Sender.
func (g *gelf) Send(ctx context.Context, lines []engine.LogLine) error {
	return g.withConn(ctx, func(conn net.Conn) error {
		var all bytes.Buffer
		for _, l := range lines {
			if lineText(l) == "" {
				continue // servers reject empty messages
			}

			m, err := g.encodeMessage(l)
			if err != nil {
				return err
			}

			if !g.udp {
				all.Write(append(m, 0))
				continue
			}

			if g.compress != nil {
				m, err = g.compress(m)
				if err != nil {
					return err
				}
			}

			if err := sendChunks(conn, m); err != nil {
				return err
			}
		}

		if all.Len() == 0 {
			return nil
		}

		_, err := conn.Write(all.Bytes())
		return err
	})
}

func sendChunks(conn net.Conn, m []byte) error {
	if len(m) <= gelfChunkSize+gelfHeaderSize {
		_, err := conn.Write(m)
		return err
	}

	n := (len(m) + gelfChunkSize - 1) / gelfChunkSize
	if n > maxGELFChunks {
		return nil // too large for any server; only labels can cause this, as lines are much shorter
	}

	head := []byte{0x1e, 0x0f, 0, 0, 0, 0, 0, 0, 0, 0, 0, byte(n)}
	rand.Read(head[2:10]) // never fails
	for i := range n {
		head[10] = byte(i)
		part := m[i*gelfChunkSize : min(len(m), (i+1)*gelfChunkSize)]
		if _, err := conn.Write(append(head[:gelfHeaderSize:gelfHeaderSize], part...)); err != nil {
			return err
		}
	}

	return nil
}
