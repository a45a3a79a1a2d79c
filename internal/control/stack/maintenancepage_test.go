package stack_test

import (
	"testing"
)

func TestAPageInAnotherEncodingIsRefused(t *testing.T) {
	w := newEdgeSwarm(t)
	for page, want := range map[string]string{
		"<meta charset=\"windows-1252\">\nZur\ufffdck": "line 2 of the",
		"\x82\xa0":             "save the file as UTF-8",
		"\x1b$B$\"\x1b(B":      "save the file as UTF-8",
		"<\x00h\x001\x00>\x00": "save the file as UTF-8",
	} {
		w.refuseMaintenance(w.anna, "shop", maintenanceRequest{IsOn: true, Page: &page}, want)
	}
}
