package web_test

import (
	"net/http"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func serveDisk(w http.ResponseWriter, _ *http.Request) {
	send(w, shoalapi.DiskReport{
		DataRoot: "/var/lib/shoal", Used: 14e9, Free: 6e9, UsedInodes: 210_000, FreeInodes: 1e6, Room: 4e9, NextBackup: 6e9,
		Categories: []shoalapi.DiskCategory{
			{Title: "Volumes", Size: 7e9, Inodes: 4200},
			{Title: "Image layers", Size: 3e9, Inodes: 96_000},
			{Title: "Container logs", Size: 9e8, Inodes: 80, Limit: 1 << 30},
		},
		Stacks: []shoalapi.StackDiskUsage{
			{Stack: "shop", Volumes: 7e9, Images: 2e9, Logs: 9e8, Total: 99e8, Inodes: 4280},
			{Images: 1e9, Total: 1e9},
		},
	})
}
