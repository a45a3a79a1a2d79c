package logquery

import (
	"strings"
	"testing"
)

func TestHints(t *testing.T) {
	for query, want := range map[string]string{
		"status>=500":     "numbers are not compared",
		"ms<20":           "numbers are not compared",
		"level!=info":     "-- -level=info",
		"level:error":     "write level=error",
		"error OR warn":   "'/one|other/'",
		"Boo*":            `'"Boo"'`,
		"*oom":            `'"oom"'`,
		"path=api*":       `'/path\W+api/'`,
		"/boom/i":         "'/(?i)boom/'",
		"killed":          "shoal top --since",
		"service:shop_*":  "",
		"http://a.test/x": "",
		"12:30":           "",
		`"a or b" /x.*/`:  "",
		`"error OR warn"`: "'/one|other/'", // as one argument
		`"a AND b"`:       "an argument of its own",
		"error|warn":      "'/error|warn/'",
	} {
		got := strings.Join(Hints(query), "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}
}
