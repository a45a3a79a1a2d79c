package web_test

import (
	"net/http"
	"strings"

	"shoal.dev/shoal/internal/api/console/wire"
)

func serveFileListing(w http.ResponseWriter, r *http.Request) {
	newRow := func(name, kind, target string) wire.FileRow {
		return wire.FileRow{
			Name: name, Path: name, Kind: kind, Target: target, Hash: "00",
			Size: 4200, Mode: "rw-r--r--", Owner: "33:33", Time: ago(90),
		}
	}

	listing := wire.FileListing{Volume: "shop_data", Stack: "shop", Versions: []wire.VolumeVersion{
		{Node: "node1"}, {ID: "c", Node: "node1", At: ago(60), Before: 12}, {ID: "shop_data@1", Node: "node1"},
	}}
	if name := r.FormValue("path"); name != "" {
		listing.File = new(newRow(name, "file", ""))
		listing.Trail = []wire.FileRow{*listing.File}
	} else {
		listing.File, listing.Total, listing.PageSize = new(newRow(".", "folder", "")), 100_000, 4
		listing.Children = []wire.FileRow{
			newRow("uploads", "folder", ""), newRow("current", "link", "releases/12"),
			newRow(strings.Repeat("long", 60), "file", ""), newRow("app.sock", "special", ""),
		}
	}
	send(w, listing)
}
