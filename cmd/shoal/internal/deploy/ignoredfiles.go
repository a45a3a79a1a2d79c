package deploy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
)

// findIgnoredFiles returns the Compose files of the last deploy that this clone lacks because Git ignores them. Other
// missing files count as removed on purpose. But an ignored override with the real password is missing on every new
// computer.
func findIgnoredFiles(
	ctx context.Context, out *output.Printer, opts Options, before deployed.Stack,
) (ignored []string) {
	last := before.State.Source.Files
	if !opts.hasOwnFolder() || len(last) == 0 {
		return nil
	}

	first := opts.Compose.Files[0]
	for _, name := range last {
		// That deploy may have run in another clone, or from a subfolder.
		relative, err := filepath.Rel(filepath.Dir(last[0]), name)
		if err != nil || !filepath.IsLocal(relative) {
			continue
		}

		path := filepath.Join(filepath.Dir(first), relative)
		if _, err := os.Lstat(path); err != nil && upload.IsIgnoredBeside(ctx, first, relative) {
			ignored = append(ignored, filepath.ToSlash(path))
		}
	}

	for _, r := range slices.Backward(before.State.Revisions) {
		if len(ignored) > 0 && !r.WentBack {
			fmt.Fprintf(out.Err(), "WARNING: a Compose file of the last deploy is missing here, and Git ignores it. "+
				"To see the deployed files, run 'shoal stack history --show %d %s'\n", r.Number, opts.Stack)
			break
		}
	}
	return ignored
}

// compareIgnoredInCopies finds the files that a new clone would take out of the deployed copies of its folders.
func (p Project) compareIgnoredInCopies(ctx context.Context) upload.Ignored {
	last := p.before.State.Source.IgnoredFiles
	if len(p.files.choices)+len(last) == 0 {
		return upload.Ignored{}
	}
	return upload.CompareIgnored(ctx, p.files.stack, p.files.choices, last)
}
