package dryrun

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/composekey"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxValueLength is the number of characters after which a printed value is cut.
	maxValueLength = 2000
	// fieldIndent begins the lines below an object's, and wrapIndent their continuations.
	fieldIndent = "    "
	wrapIndent  = "        "
)

// actionSigns has the actions that a sign says. Others get ">" and are spelled out.
var actionSigns = map[string]string{"create": "+", "update": "~", "remove": "-", "move": ">"}

// Tense selects the wording of the summary line of [PrintChanges].
type Tense struct{ noChanges, countFormat string }

// The wordings for future changes ("2 to create") and for past ones ("2 created").
var (
	Planned = Tense{"Nothing would change.", "%d to %s"}
	Applied = Tense{"Nothing has changed.", "%d %sd"}
)

// PrintChanges prints changes in human-readable form, followed by a summary line.
func PrintChanges(ctx context.Context, w io.Writer, changes []shoalapi.DryRunChange, t Tense) {
	counts := map[string]int{}
	for _, c := range changes {
		counts[c.Action]++
		fmt.Fprintln(w, describeObject(c)+describeTaskChanges(c))
		for _, f := range c.Fields {
			field := describeField(f)
			advice.From(ctx).Keep(field)
			printWrapped(w, field, fieldIndent, wrapIndent)
		}
		for _, note := range c.Notes {
			printWrapped(w, note, fieldIndent, fieldIndent)
		}
	}

	if len(changes) == 0 {
		fmt.Fprintln(w, t.noChanges)
		return
	}

	var parts []string
	for _, a := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf(t.countFormat, counts[a], a))
	}

	fmt.Fprintf(w, "\n%s.\n", strings.Join(parts, ", "))
}

// PrintOutline prints changes without values, which may be passwords that should not reach the log of a deploy. It
// names the changed fields of what is updated, and shows only images and numbers of replicas.
func PrintOutline(w io.Writer, changes []shoalapi.DryRunChange) {
	for _, c := range changes {
		fmt.Fprintln(w, describeObject(c)+describeTaskChanges(c))
		var paths []string
		for _, f := range c.Fields {
			switch key := composekey.Of(f.Path); { // an older daemon sends the names of fields
			case c.Action != "update":
			case key == "image" && cluster.IsSwarmImage(f.To) && !cluster.IsSwarmTag(f.To):
				fmt.Fprintln(w, fieldIndent+"image: new build")
			case key == "image", key == "deploy.replicas":
				printWrapped(w, describeField(f), fieldIndent, wrapIndent)
			default:
				paths = append(paths, f.Path)
			}
		}
		if len(paths) > 0 {
			printWrapped(w, strings.Join(slices.Compact(paths), ", "), fieldIndent, wrapIndent)
		}
		for _, note := range c.Notes {
			printWrapped(w, note, fieldIndent, fieldIndent)
		}
	}
}

// describeTaskChanges returns a suffix such as " (2 tasks replaced)", or "".
func describeTaskChanges(c shoalapi.DryRunChange) string {
	if c.Tasks == nil {
		return ""
	}

	var parts []string
	if c.Tasks.Runs {
		parts = append(parts, "the job runs")
	}

	for _, x := range []struct {
		n    int
		what string
	}{{c.Tasks.Replaced, "replaced"}, {c.Tasks.Started, "started"}, {c.Tasks.Stopped, "stopped"}} {
		if x.n > 0 {
			parts = append(parts, text.Count(x.n, "task")+" "+x.what)
		}
	}

	if len(parts) == 0 {
		if c.Action == "update" {
			return " (no task is touched)"
		}

		return ""
	}

	return " (" + strings.Join(parts, ", ") + ")"
}

func describeObject(c shoalapi.DryRunChange) string {
	object := daemon.Printable(strings.TrimSpace(c.Kind + " " + c.Name))
	if sign, ok := actionSigns[c.Action]; ok {
		return sign + " " + object
	}
	return "> " + object + ": " + c.Action
}

func describeField(f shoalapi.DryRunField) string {
	if f.From == "" {
		return f.Path + ": " + shorten(f.To)
	}
	return f.Path + ": " + shorten(f.From) + " → " + cmp.Or(shorten(f.To), "(none)")
}

func shorten(value string) string {
	r := []rune(strings.ReplaceAll(value, "\n", `\n`))
	if len(r) > maxValueLength {
		return string(r[:maxValueLength]) + "…"
	}
	return string(r)
}

// printWrapped breaks a message at spaces, and a field between the items of its list if it can.
func printWrapped(w io.Writer, message, indent, nextIndent string) {
	var pieces []string
	for item := range strings.SplitAfterSeq(daemon.Printable(message), ", ") {
		if indent != nextIndent && text.Fits(nextIndent+item) { // sentences have no indent of their own
			pieces = append(pieces, item)
		} else {
			pieces = append(pieces, strings.SplitAfter(item, " ")...)
		}
	}

	fmt.Fprintln(w, text.Fill(pieces, indent, nextIndent))
}
