package logship

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// journalSocket accepts journald's native protocol, with one entry per datagram.
const journalSocket = "/run/systemd/journal/socket"

type journald struct {
	lazyConn
	metadata map[string]string
}

func openJournald(_ map[string]string, c Container) (Sender, error) {
	if !hasJournal() {
		return nil, invalidf("journald is not enabled on this host")
	}
	return newJournald(journalSocket, c), nil
}

func hasJournal() bool {
	_, err := os.Stat(journalSocket)
	return err == nil
}

func newJournald(socket string, c Container) *journald {
	metadata := map[string]string{
		"CONTAINER_ID":      c.ID[:min(12, len(c.ID))],
		"CONTAINER_ID_FULL": c.ID,
		"CONTAINER_NAME":    c.Name,
		"CONTAINER_TAG":     c.Tag,
		"IMAGE_NAME":        c.Image,
		"SYSLOG_IDENTIFIER": c.Tag,
	}
	for k, v := range c.Extra {
		k = journalFieldName(k)
		if k != "" {
			metadata[k] = v
		}
	}

	return &journald{lazyConn: lazyConn{dial: plainDialer("unixgram", socket)}, metadata: metadata}
}

// journalFieldName converts a label or environment variable name to an uppercase journal field name.
func journalFieldName(s string) string {
	s = strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(s))
	return strings.TrimLeft(s, "_")
}

// Send implements Sender.
func (j *journald) Send(ctx context.Context, lines []engine.LogLine) error {
	return j.withConn(ctx, func(conn net.Conn) error {
		for _, l := range lines {
			fields := maps.Clone(j.metadata)
			fields["MESSAGE"] = lineText(l)
			fields["PRIORITY"] = strconv.Itoa(severity(l))
			fields["SYSLOG_TIMESTAMP"] = l.Time.Format(time.RFC3339Nano)
			if isPartial(l) {
				fields["CONTAINER_PARTIAL_MESSAGE"] = "true"
			}

			if p := l.Partial; p.ID != "" {
				fields["CONTAINER_PARTIAL_ID"] = p.ID
				fields["CONTAINER_PARTIAL_ORDINAL"] = strconv.Itoa(p.Ordinal)
				fields["CONTAINER_PARTIAL_LAST"] = strconv.FormatBool(p.Last)
			}

			if _, err := conn.Write(encodeJournalEntry(fields)); err != nil {
				return err
			}
		}

		return nil
	})
}

// encodeJournalEntry encodes fields in the native protocol. Values with newlines are length-prefixed.
func encodeJournalEntry(fields map[string]string) []byte {
	var b bytes.Buffer
	for _, k := range slices.Sorted(maps.Keys(fields)) {
		v := fields[k]
		if !strings.Contains(v, "\n") {
			b.WriteString(k + "=" + v + "\n")
			continue
		}

		b.WriteString(k + "\n")
		b.Write(binary.LittleEndian.AppendUint64(nil, uint64(len(v))))
		b.WriteString(v + "\n")
	}

	return b.Bytes()
}
