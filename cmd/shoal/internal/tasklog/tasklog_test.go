package tasklog

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/client"
)

// frames returns a stack trace that pushes whatever precedes it out of the last lines.
func frames(line string) string { return strings.Repeat(line+"\n", 12) }

var crashes = map[string]struct{ log, want string }{
	"Python under gunicorn": {
		log: "[7] [ERROR] Exception in worker process\nTraceback (most recent call last):\n" +
			frames(`  File "/usr/lib/python3/gunicorn/util.py", line 359, in import_app`) +
			"  File \"/app/shop/urls.py\", line 3, in <module>\n    import biling\n" +
			"ModuleNotFoundError: No module named 'biling'\n" + frames("[1] [INFO] Shutting down"),
		want: "ModuleNotFoundError: No module named 'biling'",
	},
	"Ruby": {
		log:  "app.rb:3:in `load': undefined method `nme' for nil (NoMethodError)\n" + frames("\tfrom app.rb:9:in `<main>'"),
		want: "undefined method `nme' for nil (NoMethodError)",
	},
	"Node": {
		log: "node:internal/modules/cjs/loader:1080\n  throw err;\n  ^\n\nError: Cannot find module 'exprss'\n" +
			frames("    at Module._load (node:internal/modules/cjs/loader:922:27)") + "\nNode.js v18.19.0\n",
		want: "Error: Cannot find module 'exprss'",
	},
	"Java": {
		log: "Exception in thread \"main\" java.lang.IllegalStateException: no context\n" +
			frames("\tat shop.ErrorPage.start(ErrorPage.java:31)") +
			"Caused by: java.net.UnknownHostException: dbb\n" + frames("\tat shop.Pool.open(Pool.java:12)"),
		want: "Caused by: java.net.UnknownHostException: dbb",
	},
	"PHP": {
		log:  "PHP Fatal error:  Uncaught PDOException: no driver in /app/db.php:4\n" + frames("#0 /app/index.php(2): open()"),
		want: "Uncaught PDOException: no driver",
	},
	"Go": {
		log:  "panic: assignment to entry in nil map\n\ngoroutine 1 [running]:\n" + frames("main.load()\n\t/src/main.go:9"),
		want: "panic: assignment to entry in nil map",
	},
	"a log in color": {
		log:  "\x1b[31mERROR\x1b[39m no database\n" + frames("\x1b[32mINFO\x1b[39m closing"),
		want: "| ERROR no database",
	},
	"a plain log": {
		log:  "2026/01/02 [emerg] 1#1: unknown directive \"lisen\"\n" + frames("2026/01/02 [notice] 1#1: exit"),
		want: `unknown directive "lisen"`,
	},
}

func TestExcerptHoldsTheError(t *testing.T) {
	for name, c := range crashes {
		// A supervisor starts the program again and again.
		got := Quote(strings.Repeat(c.log, 3))
		if strings.Count(got, c.want) != 1 || strings.Count(got, "\n") > 12 {
			t.Errorf("%s: got\n%swant a short excerpt with %q once", name, got, c.want)
		}
	}
}

func TestExcerptOfALogWithoutAnEarlierErrorIsItsEnd(t *testing.T) {
	for log, want := range map[string]string{
		"":                          "",
		"1\n2\n3\n4\n5\n6\n7\n":     "3\n4\n5\n6\n7\n",
		"1\n2\n3\nError: x\n5\n6\n": "2\n3\nError: x\n5\n6\n",
	} {
		if got := strings.Join(chooseLines(slices.Collect(strings.Lines(log))), ""); got != want {
			t.Errorf("%q: got %q, want %q", log, got, want)
		}
	}
}

// logClient answers every request for a task's log with the same stream.
type logClient struct {
	client.APIClient
	stream string
}

func (c logClient) TaskLogs(context.Context, string, client.TaskLogsOptions) (client.TaskLogsResult, error) {
	return io.NopCloser(strings.NewReader(c.stream)), nil
}

func TestLogIsReadWithAndWithoutATerminal(t *testing.T) {
	for stream, want := range map[string]string{
		"": "",
		"\x02\x00\x00\x00\x00\x00\x00\x08no file\n": "    | no file\n",
		"no file\r\n": "    | no file\n",
		"no\r\n":      "    | no\n",
	} {
		if got := Read(t.Context(), logClient{stream: stream}, "task"); got != want {
			t.Errorf("%q: got %q, want %q", stream, got, want)
		}
	}
}

func FuzzExcerptIsShortAndPrintable(f *testing.F) {
	for _, c := range crashes {
		f.Add(c.log)
	}
	f.Fuzz(func(t *testing.T, log string) {
		const mostLines = 2*maxErrors + tailLines // each error is followed by an omission

		got := Quote(log)
		if strings.Count(got, "\n") > mostLines || strings.ContainsAny(got, "\x1b\r") {
			t.Errorf("got %q, want at most %d lines without control characters", got, mostLines)
		}
	})
}
