package logquery

import (
	"testing"
)

func TestTheAccessLogIsAWholeLog(t *testing.T) {
	for query, want := range map[string]bool{
		"stream:access":               true,
		"stream:access stack:shop":    true,
		"stream:all stack:shop":       true,
		"stream:all":                  false,
		"-stream:access":              false,
		"stream:access,stderr task:a": false,
		"stream:access status=502":    false,
	} {
		if got := mustParse(t, query).NamesWholeLogs(); got != want {
			t.Errorf("%s: got %v, want %v", query, got, want)
		}
	}
}
