package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/templates"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/lib/text"
)

// DoJSON sends a request like [Do] and decodes up to maxBytes of the response into out. It also returns the raw JSON.
// If the daemon marks the response as stale, DoJSON prints a warning to stderr.
func DoJSON(
	ctx context.Context,
	cli command.Cli,
	method, path string,
	maxBytes int64,
	out any,
) (body []byte, err error) {
	resp, err := Do(ctx, cli, method, path, "", nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	if !isReadingAhead(ctx) {
		WarnIfStale(ctx, cli, resp)
	}

	body, err = io.ReadAll(io.LimitReader(resp.Body, maxBytes))
	if err == nil {
		err = json.Unmarshal(body, out)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the daemon's response: %w", err)
	}

	return body, nil
}

// GetJSON is [DoJSON] for a GET request, with the limit [MaxLongResponse].
func GetJSON(ctx context.Context, cli command.Cli, path string, out any) (body []byte, err error) {
	return DoJSON(ctx, cli, http.MethodGet, path, MaxLongResponse, out)
}

// PrintList fetches the list at path, and prints it like [Print].
func PrintList[T any](ctx context.Context, cli command.Cli, path, format string, table func(io.Writer, []T)) error {
	var all []T
	body, err := GetJSON(ctx, cli, path, &all)
	if err != nil {
		return err
	}

	return Print(cli, format, body, func(w io.Writer) { table(w, all) }, all...)
}

// AddFormatFlag adds the --format flag, whose value is meant for [Print].
func AddFormatFlag(cmd *cobra.Command, format *string) {
	cmd.Flags().StringVar(format, "format", "", "Format output using a custom template: 'json' or a Go template")
}

// Print prints a response according to --format. An empty format calls printText, "json" prints body, and anything
// else is a Go template executed for each of values. Nothing is printed if the template fails.
func Print[T any](cli command.Cli, format string, body []byte, printText func(io.Writer), values ...T) error {
	var out bytes.Buffer
	switch format {
	case "":
		var lines strings.Builder
		printText(&lines)
		out.WriteString(PrintableLines(lines.String()))
	case "json":
		out.Write(append(bytes.TrimSpace(body), '\n'))
	default:
		tmpl, err := templates.Parse(format)
		for _, v := range values {
			if err == nil {
				err = tmpl.Execute(&out, v)
				out.WriteByte('\n')
			}
		}
		if err != nil {
			return fmt.Errorf("template parsing error: %w", err)
		}
	}

	_, err := cli.Out().Write(out.Bytes())
	return err
}

// Printable replaces control characters in text that users, nodes or outside servers supplied.
func Printable(line string) string { return text.Printable(line) }

// PrintableLines removes the control characters from such text, except for line ends and tabs.
func PrintableLines(lines string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return -1
		}
		return r
	}, lines)
}

// SendJSON sends in as JSON, like [Do], and decodes the response into out unless that is nil.
func SendJSON(ctx context.Context, cli command.Cli, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}

	resp, err := Do(ctx, cli, method, path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if out == nil {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, MaxLongResponse)).Decode(out); err != nil {
		return fmt.Errorf("reading the daemon's response: %w", err)
	}
	return nil
}

// FormatTime returns a time to the minute, in the user's zone.
func FormatTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04") }
