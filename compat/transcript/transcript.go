// Package transcript records the output of client commands in test scripts, so that two clients can be compared
// command by command. IDs, times and the client's own name are ignored. It starts no daemon.
//
// Scripts use testscript (github.com/rogpeppe/go-internal) with these commands:
//
//	exec $CLI ARGS...              runs the client
//	status CODE COMMAND ARGS...    like `! exec`, but requires the given exit code
//	eventually COMMAND ARGS...     repeats a command until it succeeds, for up to 10 seconds
package transcript

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

const (
	// eventuallyTimeout limits the script command `eventually`.
	eventuallyTimeout = 10 * time.Second
	// clientTimeout limits one recorded client command.
	clientTimeout = 30 * time.Second
)

// Commands returns the script commands that this package adds to testscript.
func Commands() map[string]func(*testscript.TestScript, bool, []string) {
	return map[string]func(*testscript.TestScript, bool, []string){"status": cmdStatus, "eventually": cmdEventually}
}

func cmdStatus(ts *testscript.TestScript, _ bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("usage: status CODE COMMAND ARGS...")
	}

	err := ts.Exec(args[1], args[2:]...)
	var exit *exec.ExitError
	if !errors.As(err, &exit) || strconv.Itoa(exit.ExitCode()) != args[0] {
		ts.Fatalf("%v exited with %v, want exit code %s", args[1:], err, args[0])
	}
}

func cmdEventually(ts *testscript.TestScript, _ bool, args []string) {
	if len(args) < 1 {
		ts.Fatalf("usage: eventually COMMAND ARGS...")
	}

	// The number of attempts varies, so keep them out of the transcript.
	file := ts.Getenv(envFile)
	ts.Setenv(envFile, "")
	defer ts.Setenv(envFile, file)

	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(eventuallyTimeout); ; <-tick.C {
		err := ts.Exec(args[0], args[1:]...)
		if err == nil {
			return
		}

		if time.Now().After(deadline) {
			ts.Fatalf("%v: timed out after %s: %v", args, eventuallyTimeout, err)
		}
	}
}

// These environment variables tell [Record] which client to run and where to write.
const (
	envClient = "TRANSCRIPT_CLIENT"
	envFile   = "TRANSCRIPT_FILE"
)

// Env returns the environment variables that [Record] needs.
func Env(client, file string) []string {
	return []string{envClient + "=" + client, envFile + "=" + file}
}

// Record runs the client, appends its arguments, output and exit code to the transcript, and exits with that code. It
// is meant to be the main function of a wrapper program.
func Record() {
	var out, errs lockedBuffer
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, os.Getenv(envClient), os.Args[1:]...)
	cmd.WaitDelay = time.Second
	cmd.Stdin = os.Stdin
	cmd.Stdout, cmd.Stderr = io.MultiWriter(os.Stdout, &out), io.MultiWriter(os.Stderr, &errs)

	code := 0
	if err := cmd.Run(); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			_, _ = io.WriteString(os.Stderr, err.Error()+"\n")
		}

		code = cmd.ProcessState.ExitCode()
		if ctx.Err() != nil {
			msg := "the client was killed: it ran for " + clientTimeout.String() + "\n"
			_, _ = io.WriteString(io.MultiWriter(os.Stderr, &errs), msg)
		}
	}

	if file := os.Getenv(envFile); file != "" {
		text := "$ " + strings.Join(os.Args[1:], " ") + "\n" +
			out.String() + section("stderr", errs.String()) +
			"exit " + strconv.Itoa(code) + "\n"
		if err := appendTo(file, text); err != nil {
			_, _ = io.WriteString(os.Stderr, err.Error()+"\n")
			code = 125
		}
	}

	os.Exit(code)
}

func section(name, text string) string {
	if text == "" {
		return ""
	}
	return "[" + name + "]\n" + strings.TrimSuffix(text, "\n") + "\n"
}

func appendTo(file, text string) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// lockedBuffer is a buffer that allows concurrent writes.
type lockedBuffer struct {
	mu sync.Mutex
	strings.Builder
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Builder.Write(p)
}

// noise lists replacements for output that varies between runs. They apply in order.
var noise = []struct {
	what *regexp.Regexp
	to   string
}{
	{regexp.MustCompile(`\b[0-9a-f]{64}\b`), "ID"},
	{regexp.MustCompile(`\bSWMTKN-1-\w+-\w+`), "TOKEN"},
	{regexp.MustCompile(`\b([0-9a-z]{12}|[0-9a-z]{25})\b`), "ID"}, // short IDs and swarm object IDs
	{regexp.MustCompile(`"Index": ?\d+`), "VERSION"},
	{regexp.MustCompile(`"Addr": ?"[0-9./]+"`), "ADDRESS"}, // VIPs are arbitrary
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d[0-9.]*(Z|[+-]\d\d:\d\d)`), "TIME"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d[0-9.]* [+-]\d{4} \w+`), "TIME"},
	{regexp.MustCompile(`\bsolo-[0-9a-f]+\b`), "HOST"},
	{regexp.MustCompile(`\b\d\d:\d\d(:\d\d)?\b`), "CLOCK"},
	{regexp.MustCompile(`([Ll]ess than a second|[Aa]bout a minute|[Aa]bout an hour|` +
		`\d+ (seconds?|minutes?))( ago)?`), "AGO"},
	{regexp.MustCompile(`\d+(\.\d+)?(%| ?[kMG]?i?B\b)`), "N"},
	{regexp.MustCompile(`\b\d{3,}(\.\d+)?\b`), "NUMBER"}, // process IDs, seconds since 1970
	{regexp.MustCompile(`\b[a-z]+_[a-z]+(_[0-9a-f]{4})?\b`), "NAME"},
	{regexp.MustCompile(`(?i)shoald?`), "docker"},
	{regexp.MustCompile(`(?i)docker`), "docker"},
	{regexp.MustCompile(`-{2,}`), "--"}, // table rules vary in length
	{regexp.MustCompile(`[ \t]+`), " "}, // column widths depend on the content
}

// Normalize masks the parts of a transcript that vary between runs, or between our client and the stock one.
func Normalize(text string) string {
	for _, n := range noise {
		text = n.what.ReplaceAllString(text, n.to)
	}
	return text
}
