package dryrun

import (
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// HideValuesFromScripts makes the plans that follow show values only on a terminal. It is for a stack with stored
// variables: a CI system does not know their values, and so cannot mask them in its log.
func (c *Cli) HideValuesFromScripts() { c.hidesValues = !c.Cli.Out().IsTerminal() }

// hideValues leaves only the values that [PrintOutline] shows. Any other may hold a present or a former password.
func hideValues(change shoalapi.DryRunChange) {
	for i := range change.Fields {
		f := &change.Fields[i]
		key := f.Path[strings.LastIndex(f.Path, ".")+1:]
		if strings.EqualFold(key, "image") || strings.EqualFold(key, "replicas") {
			continue
		}

		for _, value := range []*string{&f.From, &f.To} {
			if *value != "" {
				*value = "(hidden)"
			}
		}
	}
}

// MaskNotes makes the plans that follow pass their notes through mask.
func (c *Cli) MaskNotes(mask func(note string) string) { c.maskNote = mask }

func (c *Cli) applyMask(change shoalapi.DryRunChange) {
	if c.maskNote == nil {
		return
	}
	for i, note := range change.Notes {
		change.Notes[i] = c.maskNote(note)
	}
}
