package shimdata

import (
	"encoding/json"
	"reflect"
	"slices"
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
			d.Entry(line)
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

		plain := AppendEntry(nil, line, "stdout", nil, want.Time)
		tagged := AppendEntry(nil, line, "stderr", json.RawMessage(`{"tag":"a"}`), want.Time)
		for _, whole := range [][]byte{entry, plain, tagged} {
			checkEntry(t, whole)
			for cut := range min(len(whole)-1, 200) { // as a full disk and a power failure leave them
				checkEntry(t, slices.Concat(whole[:cut], whole))
				checkEntry(t, slices.Concat(whole[:cut], []byte{0}, whole[cut:]))
			}
		}
	})
}

func checkEntry(t *testing.T, entry []byte) {
	t.Helper()
	var want Entry
	err := json.Unmarshal(entry, &want)
	if got, ok := new(Decoder).Entry(entry); ok != (err == nil) || ok && !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: got %+v, %t; want %+v, %v", entry, got, ok, want, err)
	}
}
