package restic

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// staleLockAge is the age at which restic takes a lock for abandoned. A running restic renews its own.
	staleLockAge = 30 * time.Minute
	// ownStaleLockAge applies to locks with this hostname, whose process restic can look for. It is two renewals.
	ownStaleLockAge = 10 * time.Minute
	// exitTimeout is how long an interrupted restic has to remove its lock.
	exitTimeout    = 10 * time.Second
	maxOutputBytes = 64 << 20
	maxStderrBytes = 16 << 10

	noConfigPrefix = "unable to open config file: "
)

// ErrLocked means that another node is using the repository.
var ErrLocked = errors.New("the repository is locked")

var (
	errNoRepository  = errors.New("cannot open the repository")
	errWrongPassword = errors.New("the repository has another password")
	errIncomplete    = errors.New("some files could not be read")

	errHostKey = errors.New("the server has another host key; to trust it: shoal backup update --new-host-key PLACE")
)

// command is one call of restic.
type command struct {
	args       []string
	dir        string
	stdin      io.ReadSeeker
	stdout     io.Writer
	lockWait   time.Duration // for how long to try again while the repository is locked
	background bool
}

// run runs a command, and waits for the locks of others.
func (r *Repository) run(ctx context.Context, c command) error {
	deadline := time.Now().Add(c.lockWait)
	backoff := wait.NewBackoff(time.Second, time.Minute)
	for {
		err := r.runOnce(ctx, c)
		if !errors.Is(err, ErrLocked) {
			return err
		}

		// Unlocking is no routine: it also removes the live locks of another machine with this one's hostname.
		if isStale(err.Error()) {
			err = errors.Join(err, r.runOnce(ctx, command{args: []string{"unlock"}}))
		}
		if time.Now().After(deadline) {
			return err
		}

		pause := backoff.NextBackOff()
		if wait.Sleep(ctx, pause+rand.N(pause)) != nil {
			return err
		}
	}
}

// isStale reports whether the lock that a message of restic describes was abandoned.
func isStale(message string) bool {
	hostname, _ := os.Hostname()
	age := lockAge(message)
	return age > staleLockAge || age > ownStaleLockAge && strings.Contains(message, " on "+hostname+" by ")
}

// lockAge returns the age of the lock that a message of restic describes, or 0.
func lockAge(message string) (age time.Duration) {
	if m := regexp.MustCompile(`\((\S+) ago\)`).FindStringSubmatch(message); m != nil {
		age, _ = time.ParseDuration(m[1])
	}
	return age
}

func (r *Repository) runOnce(ctx context.Context, c command) error {
	if r.access.ReadOnly && !c.onlyReads() {
		return r.explainReadOnly()
	}

	cmd := exec.CommandContext(ctx, r.program.path, slices.Concat(r.options, c.args)...)
	cmd.Dir, cmd.Env = c.dir, r.env
	cmd.Stdout = c.stdout
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = exitTimeout
	if c.stdin != nil {
		if _, err := c.stdin.Seek(0, io.SeekStart); err != nil {
			return err
		}
		cmd.Stdin = c.stdin
	}

	stderr, err := r.program.execute(ctx, cmd, c.background)
	stderr = r.takeSSHLog() + hideURLPasswords(stderr)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("restic %s did not finish: %w. %s", c.args[0], context.Cause(ctx), summarize(stderr))
	case err != nil:
		return explain(cmd.ProcessState.ExitCode(), cmp.Or(stderr, err.Error()))
	}

	return nil
}

// takeSSHLog returns what ssh has logged since the last call. restic would relay it, but may exit before it has.
func (r *Repository) takeSSHLog() string {
	if r.sshLog == "" {
		return ""
	}

	text, _ := os.ReadFile(r.sshLog) // restic's own message remains
	_ = os.Truncate(r.sshLog, 0)
	return string(text)
}

// execute runs restic, and returns the end of its standard error.
func execute(cmd *exec.Cmd, background bool) (string, error) {
	pipe, w, err := os.Pipe()
	if err != nil {
		return "", err
	}
	defer pipe.Close()

	cmd.Stderr = w
	endWithParent(cmd, pipe)
	runtime.LockOSThread() // Pdeathsig fires when the thread ends
	defer runtime.UnlockOSThread()

	err = cmd.Start()
	w.Close()
	if err != nil {
		return "", err
	}

	lowerPriority(cmd.Process.Pid, background)

	// This lasts until restic ends, which gives its ssh a pipe of its own.
	stderr := readMessages(pipe, func() { _ = cmd.Cancel() })
	return stderr, cmd.Wait()
}

// readMessages returns the end of restic's standard error as plain text. It calls giveUp if the repository does not
// open: restic 0.18 would try for 15 minutes, even with a wrong key or a bucket that is yet to be created.
func readMessages(stderr io.Reader, giveUp func()) string {
	text := &Tail{Limit: maxStderrBytes}
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		line := plainMessage(lines.Text())
		if rest, ok := strings.CutPrefix(line, "Stat(<config/>) returned error, retrying"); ok {
			_, cause, _ := strings.Cut(rest, ": ")
			line = noConfigPrefix + cause
			giveUp()
		}

		fmt.Fprintln(text, line)
	}

	_, _ = io.Copy(text, stderr) // after an overlong line
	return text.String()
}

// plainMessage returns the text of a line that restic may have written as JSON.
func plainMessage(line string) string {
	var m struct {
		Message, Item string
		Error         struct{ Message string }
	}
	_ = json.Unmarshal([]byte(line), &m) // other lines stay as they are
	return cmp.Or(m.Message, m.Error.Message, m.Item, line)
}

// explain turns a failure of restic into an error. Before version 0.17, only its text tells most causes apart.
func explain(exitCode int, stderr string) error {
	says := func(text string) bool { return strings.Contains(stderr, text) }
	switch {
	case exitCode == 3:
		return fmt.Errorf("%w: %s", errIncomplete, summarize(stderr))
	case says("repository is already locked"):
		return fmt.Errorf("%w: %s", ErrLocked, summarize(stderr))
	case says("wrong password or no key found"):
		return errWrongPassword
	case says("HOST IDENTIFICATION HAS CHANGED"), says("Host key verification failed"):
		return errHostKey
	case says(noConfigPrefix):
		_, cause, _ := strings.Cut(stderr, noConfigPrefix)
		cause, _, _ = strings.Cut(cause, "\n")
		return fmt.Errorf("%w: %s", errNoRepository, cause)
	}

	return errors.New("restic: " + summarize(stderr))
}

// summarize returns the first lines of restic's messages, which have the cause, as one.
func summarize(stderr string) string {
	lines := strings.FieldsFunc(stderr, func(r rune) bool { return r == '\n' || r == '\r' })
	noise := regexp.MustCompile(`(Fatal|create repository at \S+ failed|unable to open repository at \S+): `)
	return noise.ReplaceAllString(strings.Join(lines[:min(len(lines), 3)], "; "), "")
}

// Tail is a writer that keeps the last Limit bytes. It is safe for concurrent use.
type Tail struct {
	Limit int

	mu   sync.Mutex
	kept []byte
}

func (t *Tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.kept = append(t.kept, p...)
	t.kept = t.kept[max(0, len(t.kept)-t.Limit):]
	return len(p), nil
}

// String returns the text without surrounding space.
func (t *Tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.kept))
}

// configure sets restic's options and environment. Of the daemon's own, only the way to the network is passed on.
func (r *Repository) configure(b backend, cacheDir string) error {
	password, err := r.memoryFile(r.access.Password)
	if err != nil {
		return err
	}

	cache := []string{"--no-cache"}
	if cacheDir != "" {
		trimCache(cacheDir)
		cache = []string{"--cache-dir=" + cacheDir, "--cleanup-cache"}
	}

	r.options = append([]string{"--quiet", "--password-file=" + password}, cache...)
	r.env = append(b.env, "TZ=UTC")
	if b.restURL != nil { // every user of the machine can read a command line
		r.env = append(r.env, "RESTIC_REPOSITORY=rest:"+b.restURL.String())
	} else {
		r.options = append(r.options, "--repo="+r.access.Address)
	}

	for _, entry := range os.Environ() {
		switch name, _, _ := strings.Cut(entry, "="); strings.ToUpper(name) {
		case "PATH", "TMPDIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR",
			"SYSTEMROOT", "TEMP": // the last two for a client on Windows
			r.env = append(r.env, entry)
		}
	}

	if b.host == "" {
		return nil
	}
	return r.configureSSH(b)
}

func (r *Repository) configureSSH(b backend) error {
	if _, err := exec.LookPath("ssh"); err != nil {
		return errors.New("ssh is not installed: install OpenSSH's client on every node")
	}

	key, err := r.memoryFile(b.sshKey)
	if err != nil {
		return err
	}

	r.sshLog, err = r.memoryFile("")
	if err != nil {
		return err
	}

	r.knownHosts, err = r.memoryFile(r.access.HostKey + "\n")
	checking := "yes"
	if r.access.HostKey == "" {
		checking = "accept-new"
	}

	ssh := []string{
		"ssh -F /dev/null -o BatchMode=yes -o LogLevel=ERROR -o ConnectTimeout=20 -o ServerAliveInterval=30",
		"-o GlobalKnownHostsFile=/dev/null -o UpdateHostKeys=no -o CheckHostIP=no -o IdentitiesOnly=yes",
		"-o UserKnownHostsFile=" + r.knownHosts, "-o StrictHostKeyChecking=" + checking,
		"-E", r.sshLog, "-i", key, "-l", b.user, "-p", b.port, "-s", b.host, "sftp",
	}
	r.options = append(r.options, "--option=sftp.command="+strings.Join(ssh, " "))
	return err
}
