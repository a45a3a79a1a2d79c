package machines

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	maxPasswordAttempts = 3
	// maxAnswerSize limits the input, in bytes.
	maxAnswerSize = 4096
)

var errNotConfirmed = errors.New("not confirmed: --yes joins that swarm, and --new creates another")

// prompter asks the user for passwords and confirmations.
type prompter struct {
	streams       command.Streams
	passwordStdin bool
	password      string         // the last one given
	lines         *bufio.Scanner // kept, because it reads ahead
	// pause, if set, keeps other output away from a question.
	pause func() (resume func())
}

// sudoPassword returns the password for an attempt on a machine, counted from 0. The first attempt reuses the password
// of the previous machine.
func (p *prompter) sudoPassword(ctx context.Context, name string, attempt int) (string, error) {
	var err error
	switch {
	case attempt == 0 && p.password != "":
	case attempt == maxPasswordAttempts, attempt > 0 && p.passwordStdin:
		err = errors.New("sudo refused: the password is wrong, or the user may not run commands as root")
	case p.streams.In().IsTerminal():
		if attempt > 0 {
			fmt.Fprintf(p.streams.Err(), "sudo on %s refused that password.\n", name)
		}

		fmt.Fprintf(p.streams.Err(), "Password for sudo on %s: ", name)
		p.password, err = prompt.ReadHidden(ctx, int(p.streams.In().FD()))
		fmt.Fprintln(p.streams.Err())
	case p.passwordStdin:
		p.password, err = p.readLine(ctx)
	default:
		err = errors.New("sudo needs a password; use a terminal or --sudo-password-stdin")
	}

	return p.password, err
}

// confirm returns nil if the user answers yes.
func (p *prompter) confirm(ctx context.Context, question string) error {
	fmt.Fprint(p.streams.Out(), printable(question), " [y/N] ")
	answer, err := p.readLine(ctx)
	if !p.streams.In().IsTerminal() {
		fmt.Fprintln(p.streams.Out())
	}

	if err != nil || prompt.IsYes(answer) {
		return err
	}

	return errNotConfirmed
}

// readLine returns a line of input, or "" if there is none.
func (p *prompter) readLine(ctx context.Context) (string, error) {
	if p.pause != nil {
		defer p.pause()()
	}
	if p.lines == nil {
		p.lines = bufio.NewScanner(io.LimitReader(p.streams.In(), maxAnswerSize))
	}

	return prompt.Await(ctx, func() (string, error) {
		p.lines.Scan()
		return string(textfile.ToUTF8(p.lines.Bytes())), p.lines.Err()
	})
}
