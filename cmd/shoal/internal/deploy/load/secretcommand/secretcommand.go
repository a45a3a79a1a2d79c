// Package secretcommand runs the `x-command` of a stack's secrets, and returns their output.
//
// A Compose file may come from anywhere, so no command runs before the user has allowed all of them. A yes is
// remembered for that folder and those words, as a file that is named by their hash.
package secretcommand

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// timeout leaves a person the time to unlock a password store.
	timeout = 5 * time.Minute
	// outputDelay is how long the output may stay open after the command's exit. An agent that it started holds it.
	outputDelay = time.Second
)

var (
	errTimeout = errors.New("it did not end within 5 minutes")
	errTooLong = fmt.Errorf("it printed more than a secret can hold, %d KB", cluster.MaxSecretSize>>10)
)

// Runner runs commands for a user.
type Runner struct {
	AllowAll   bool      // ask nothing, and remember nothing
	AllowedDir string    // holds the remembered answers
	Terminal   io.Reader // the input of questions and commands; nil if no person is there
	Stderr     io.Writer // takes questions, and the commands' own messages
}

// Run returns the output of each command, by secret.
func (r Runner) Run(ctx context.Context, commands []compose.SecretCommand) (map[string][]byte, error) {
	for _, c := range commands {
		if err := r.checkAllowed(ctx, c); err != nil {
			return nil, err
		}
	}

	values := map[string][]byte{}
	for _, c := range commands {
		value, err := r.readOutput(ctx, c)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err != nil {
			return nil, c.Position.Errorf("secret %s: %s failed: %w", c.Secret, quote(c.Args[0]), err)
		}

		values[c.Secret] = value
	}

	return values, nil
}

// checkAllowed returns nil if the user allows the command, or has done so before.
func (r Runner) checkAllowed(ctx context.Context, c compose.SecretCommand) error {
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %q", c.Dir, c.Args))
	answerFile := filepath.Join(r.AllowedDir, fmt.Sprintf("%x", hash))
	if _, err := os.Stat(answerFile); err == nil || r.AllowAll {
		return nil
	}

	if r.Terminal == nil {
		return c.Position.Errorf("secret %s comes from a command:\n    %s\n"+
			"Allow it once on a terminal, or pass --run-commands", quote(c.Secret), quote(c.Args...))
	}

	fmt.Fprintf(r.Stderr, "%s: secret %s comes from a command:\n    %s\n",
		c.Position, quote(c.Secret), quote(c.Args...))
	fmt.Fprintf(r.Stderr, "Run it in %s, now and at later deploys? [y/N] ", quote(c.Dir))
	if yes, err := prompt.ReadYes(ctx, r.Terminal); !yes {
		return errors.Join(err, errors.New("the command was not allowed; nothing has changed"))
	}

	// The command's words may hold a token, so the file names only the secret and the folder.
	err := os.MkdirAll(r.AllowedDir, 0o700)
	if err == nil {
		err = os.WriteFile(answerFile, fmt.Appendf(nil, "secret %s in %s\n", c.Secret, c.Dir), 0o600)
	}
	if err != nil {
		fmt.Fprintln(r.Stderr, "WARNING: the answer is not remembered:", err)
	}

	return nil
}

func (r Runner) readOutput(ctx context.Context, c compose.SecretCommand) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	out := &boundedOutput{stop: stop}
	cmd := exec.CommandContext(ctx, c.Args[0], c.Args[1:]...)
	cmd.Dir = c.Dir
	cmd.Stdin, cmd.Stdout, cmd.Stderr = r.Terminal, out, r.Stderr
	cmd.WaitDelay = outputDelay

	err := cmd.Run()
	if notFound, ok := errors.AsType[*exec.Error](err); ok {
		err = notFound.Err // without the program's name
	}

	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return nil, err
	case strings.TrimRight(string(out.data), "\r\n") == "":
		return nil, errors.New("it printed nothing")
	}

	return out.data, nil
}

// boundedOutput collects a command's output, and stops the command if that outgrows a secret.
type boundedOutput struct {
	data []byte
	stop context.CancelCauseFunc
}

func (o *boundedOutput) Write(data []byte) (int, error) {
	if len(o.data)+len(data) >= cluster.MaxSecretSize {
		o.stop(errTooLong)
		return 0, errTooLong
	}

	o.data = append(o.data, data...)
	return len(data), nil
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./\\-]+$`)

// quote shows words so that each is told from the next, and none can hide another with control characters.
func quote(words ...string) string {
	shown := make([]string, len(words))
	for i, word := range words {
		shown[i] = word
		if !plainWord.MatchString(word) {
			shown[i] = strconv.Quote(word)
		}
	}
	return strings.Join(shown, " ")
}
