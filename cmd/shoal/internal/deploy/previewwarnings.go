package deploy

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxSearchedFile is the size of the largest file that is searched for production's host names.
	maxSearchedFile = 1 << 20
	// maxListedLocations is how many settings or files a warning lists.
	maxListedLocations = 5
)

var (
	envFileName      = regexp.MustCompile(`^\.env(\.|$)|\.env$`)
	harmlessFileName = regexp.MustCompile(`(?i)\.(preview|example|sample|template|dist|md)$|compose.*\.ya?ml$`)
)

// describeCopies says which of production's volumes the preview has, and which of them are not scrubbed.
func describeCopies(out *output.Printer, p shoalapi.Preview) {
	list := func(volumes []string) string {
		var names []string
		for _, volume := range volumes {
			names = append(names, p.ShortName(volume))
		}
		return text.List(names)
	}

	if p.HasData() {
		out.Printf("%s", progress.Wrap("Volumes from "+p.Parent+": "+list(p.Copied), "  "))
	}
	if len(p.Unscrubbed) > 0 {
		out.Warnf("the preview has production's data unscrubbed in %s", list(p.Unscrubbed))
	}

	for _, volume := range p.Dumps {
		out.Warnf("volume %s starts empty in the preview: it has a dump hook (%s), and dumps are not scrubbed",
			p.ShortName(volume), cluster.LabelBefore)
	}
	for _, volume := range p.Unlisted {
		out.Warnf("volume %s starts empty in the preview: to copy it into new previews, an admin runs "+
			"'shoal stack previews %s --copy %[1]s'", p.ShortName(volume), p.Parent)
	}
	if len(p.Uncopied) > 0 {
		out.Warnf("the data in %s is not copied: it is no local volume of the stack alone", text.List(p.Uncopied))
	}
}

// warnOfProductionValues names the settings and files of a preview that still have one of production's host names,
// which a reviewer's browser would call. It also names the env files that builds and mounts have taken.
func (p Project) warnOfProductionValues(ctx context.Context) {
	own := p.opts.preview()
	if own.ID == "" {
		return
	}

	locations := map[string][]string{} // by host name
	search := func(location, content string) {
		if host := preview.FindHost(&own.Preview, own.ParentHosts, content); host != "" {
			locations[host] = append(locations[host], location)
		}
	}

	texts := p.stack.Texts()
	for _, location := range slices.Sorted(maps.Keys(texts)) {
		search(location, texts[location])
	}

	var envFiles []string
	for _, path := range listSmallFiles(p.listUploaded(ctx)) {
		if envFileName.MatchString(filepath.Base(path)) {
			envFiles = append(envFiles, source.ShortPath(path))
		}

		content, _ := os.ReadFile(path) // it has just been sent
		search(source.ShortPath(path), string(content))
	}

	for _, host := range slices.Sorted(maps.Keys(locations)) {
		p.out.Warnf("the preview still has production's host name %s in %s: see 'shoal docs previews'",
			host, text.ListSome(locations[host], maxListedLocations))
	}
	if len(envFiles) > 0 {
		p.out.Warnf("the preview's builds or mounts get %s: keep files with production's values out, "+
			"as with .dockerignore", text.ListSome(envFiles, maxListedLocations))
	}
}

// listSmallFiles returns the paths of small files, sorted, except for documentation.
func listSmallFiles(paths []string) []string {
	slices.Sort(paths)
	return slices.DeleteFunc(slices.Compact(paths), func(path string) bool {
		info, err := os.Lstat(path)
		isSmallFile := err == nil && info.Mode().IsRegular() && info.Size() <= maxSearchedFile
		return !isSmallFile || harmlessFileName.MatchString(filepath.Base(path))
	})
}
