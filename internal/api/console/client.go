package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/subprocess"
)

// editStack has the client change the target against c.api, and adds what it warns of to c.warnings.
func (c *call) editStack(ctx context.Context, edit shoalapi.StackEdit) error {
	var last shoalapi.ChildReport
	var details subprocess.Head
	edit.Stack = c.target.name
	edit.Allow, edit.ListsLosses = c.input.Allow, c.isDryRun
	if c.isDryRun { // an unlock would take its finding away, and the confirmed preview would look outdated
		edit.Allow = slices.DeleteFunc(slices.Clone(edit.Allow), shoalapi.IsUnlock)
	}

	program := child.Program{Path: c.server.cfg.Client, Dir: cmp.Or(c.server.cfg.TempDir, os.TempDir())}
	err := program.Run(ctx, child.Call{
		Job:    shoalapi.ChildJob{Edit: &edit},
		API:    c.api.handler,
		Output: io.Discard,
		Errors: &details,
		OnReport: func(r shoalapi.ChildReport) *shoalapi.ChildOrder {
			last = r
			return nil
		},
	})

	switch {
	case last.Applied:
		c.warnings = append(c.warnings, last.Warnings...)
		for _, f := range last.Findings {
			if shoalapi.IsUnlock(f.Remedy.Allow) && slices.Contains(c.input.Allow, f.Remedy.Allow) {
				f.Severity = shoalapi.SeverityWarning
			}
			c.findings = append(c.findings, f)
		}
		c.stored = last
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the change of the stack took longer than %s: check what state it is in", actionTimeout)
	case last.Error != "": // a page is read from the top
		message := strings.TrimSpace(last.Error + "\n" + string(details))
		return &wire.Error{Status: http.StatusBadRequest, Message: message, Findings: last.Findings}
	}
	return cmp.Or(err, errors.New("shoal on the manager has ended without a result"))
}
