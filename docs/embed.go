// Package docs embeds the user's manual, so that `shoal docs` always describes the version that prints it. Only the
// client imports this package.
package docs

import "embed"

// Pages holds the manual's Markdown files and their pictures. It leaves out the pages for contributors.
//
//go:embed *.md guides/*.md reference/*.md releases/*.md *.svg console/*.png
var Pages embed.FS
