package deploy

import (
	"maps"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedLocations is how many settings a warning lists.
const maxListedLocations = 5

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

// warnOfProductionHosts names the settings of a preview that still have one of production's host names, which a
// reviewer's browser would call.
func (p Project) warnOfProductionHosts() {
	own := p.opts.preview()
	if own.ID == "" {
		return
	}

	locations := map[string][]string{} // by host name
	texts := p.stack.Texts()
	for _, location := range slices.Sorted(maps.Keys(texts)) {
		if host := preview.FindHost(&own.Preview, own.ParentHosts, texts[location]); host != "" {
			locations[host] = append(locations[host], location)
		}
	}

	for _, host := range slices.Sorted(maps.Keys(locations)) {
		p.out.Warnf("the preview still has production's host name %s in %s: see 'shoal docs previews'",
			host, text.ListSome(locations[host], maxListedLocations))
	}
}
