package shimdata

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func FuzzDecoderAgreesWithJSON(f *testing.F) {
	f.Add([]byte("a \"b\" \\ \t\x1b \xff ü\r\n"), true)
	f.Add([]byte(`{"log":"\u00","stream":"std}`+"\n"), false)
	f.Fuzz(func(t *testing.T, line []byte, withAttrs bool) {
		var d Decoder
		if d.Decode(line) { // anything may be in a damaged file
			d.Time()
		}

		var attrs json.RawMessage
		if withAttrs {
			attrs = json.RawMessage(`{"a":"b","time":"c"}`)
		}

		entry := extendEntry(AppendEntry(nil, line, "stderr", attrs, time.Unix(7, 80).UTC()), line, Partial{ID: "p"})
		var want Entry
		if err := json.Unmarshal(entry, &want); err != nil || !d.Decode(entry) {
			t.Fatalf("%s is not decoded: %v", entry, err)
		}

		at, _ := d.Time()
		if string(d.Text) != strings.TrimSuffix(strings.TrimSuffix(want.Log, "\n"), "\r") || !d.Stderr ||
			at != want.Time.UnixNano() {
			t.Fatalf("%s: got %q at %d", entry, d.Text, at)
		}
	})
}
