package logquery

import (
	"strings"
	"testing"
)

func TestWithoutAccess(t *testing.T) {
	for query, want := range map[string]string{
		`"timed out" service:web`:    `"timed out" service:web`,
		`stream:all "stream:all" 9c`: `"stream:all" 9c`,
		`stream:access,stderr x`:     `x stream:stderr`,
		`STREAM:all -stream:stderr`:  `stream:stdout`,
		`stack:shop stream:access`:   `stack:shop -service:* -task:*`,
	} {
		if got := strings.Join(WithoutAccess([]string{query}), " "); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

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
