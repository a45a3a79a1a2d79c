package main

import "shoal.dev/shoal/internal/cluster"

const composePage = "reference/compose.md"

// generateComposePage lists what an older stack lacks until it accepts the behaviors of a version.
func generateComposePage() ([]byte, error) {
	lists := map[string]string{}
	for _, b := range cluster.BehaviorTable() {
		if b.Since != cluster.ComposeModeVersion { // no stack in that mode is older
			lists["Stacks from before "+b.Since] += "- " + b.Summary + "\n"
		}
	}
	return replaceBlocks(composePage, "- ", lists)
}
