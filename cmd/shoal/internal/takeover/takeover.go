package takeover

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// request is what the user has asked for. The client sends it to the leading container's standard input.
type request struct {
	// Units is empty for everything. A stack's name also stands for a service outside of any.
	Units          []unit
	Undo           bool
	DiscardChanges bool
	// Apart names the networks that join no members, and Move the volumes that are renamed.
	Apart, Move []string
	Timeout     time.Duration
	// Pause leaves a move that has failed as it is.
	Pause bool
	// Force accepts the risks of the plan, but none of a move that turns around.
	Force bool

	// Secrets holds the files of --secrets, by name.
	Secrets map[string][]byte
	// Logins holds the client's own, by image.
	Logins map[string]string
	// Agreed holds the fingerprints of the groups whose plan the user has seen.
	Agreed []string
}

// side returns where the groups are to run.
func (r *request) side() fleet.Side {
	if r.Undo {
		return fleet.Docker
	}

	return fleet.Shoal
}

// takeover plans and does one request.
type takeover struct {
	request  *request
	kinds    map[string]kind
	carrier  carry.Carrier
	journal  journal
	machines machines
	out      io.Writer
}

// previewer runs a function against a copy of Shoal's records, and returns its error.
type previewer func(try func(client.APIClient) error) error

// newTakeover returns the takeover of a fleet. Without a previewer, its plans leave the dry run out.
func newTakeover(f *fleet.Fleet, r *request, preview previewer, out io.Writer) *takeover {
	carrier := carry.New(f)
	return &takeover{
		request: r,
		kinds: map[string]kind{
			kindService: &services{
				fleet:   f,
				request: r,
				carrier: carrier,
				preview: preview,
			},
			kindContainer: &containers{fleet: f, request: r},
		},
		carrier:  carrier,
		journal:  configJournal{f.Shoal},
		machines: fleetMachines{f},
		out:      out,
	}
}

// eachKind calls do with the members of each kind that a group has, until one fails.
func (t *takeover) eachKind(g *group, do func(kind, []*member) error) error {
	var done []string
	for _, first := range g.Members {
		if slices.Contains(done, first.Kind) {
			continue
		}

		k, ok := t.kinds[first.Kind]
		if !ok {
			return fmt.Errorf("%s is a %s, which this version cannot move: upgrade Shoal", first.Name, first.Kind)
		}

		done = append(done, first.Kind)
		members := slices.DeleteFunc(slices.Clone(g.Members), func(m *member) bool { return m.Kind != first.Kind })
		if err := do(k, members); err != nil {
			return err
		}
	}

	return nil
}

// login returns what a member's image is pulled with: Docker's login, or else the client's.
func (t *takeover) login(ctx context.Context, m *member) string {
	if login := t.kinds[m.Kind].login(ctx, m); login != "" {
		return login
	}

	return t.request.Logins[m.Image.Name]
}

// say prints a sentence, on as many lines as it needs.
func (t *takeover) say(format string, args ...any) {
	fmt.Fprintln(t.out, fill(fmt.Sprintf(format, args...), "", ""))
}

// fill breaks a text into lines that fit. The first begins with indent, and the others with nextIndent.
func fill(sentence, indent, nextIndent string) string {
	sentence = daemon.Printable(strings.ReplaceAll(sentence, "\n", "; "))
	return text.Fill(strings.SplitAfter(sentence, " "), indent, nextIndent)
}
