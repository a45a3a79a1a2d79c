package view

import (
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/control/visible"
)

// addPreviews adds a stack's previews, which whoever sees it sees too, or the stack itself if it is one.
func (r Reader) addPreviews(out *wire.Stack) {
	records := r.Records.PreviewsOf(out.Name)
	if own := r.Records.Preview(out.Name); own != nil {
		records, out.Parent = append(records, own), own.Parent
	}

	for _, record := range records {
		p := previews.Describe(visible.For(r.Person), r.Records, record)
		out.Previews = append(out.Previews, wire.StackPreview{
			Stack:   p.ID,
			State:   p.Status,
			Problem: p.Problem,
			URLs:    p.URLs,
			HasData: p.HasData() && p.KeepsVolumes(),
			EndsAt:  p.EndsAt,
		})
	}
}
