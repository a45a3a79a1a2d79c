// Package docs embeds the user's manual, so that `shoal docs` always describes the version that prints it. Only the
// client imports this package.
package docs

import "embed"

// Pages holds the manual's Markdown files and their pictures. It leaves out the pages for contributors.
//
//go:embed *.md guides/*.md reference/*.md *.svg console/*.png
var Pages embed.FS

//go:generate go run ./generate

// OpenAPI is the OpenAPI description of the routes that Shoal adds to Docker's.
//
//go:embed reference/openapi.json
var OpenAPI string

// ComposeSchema is the JSON schema of Compose files, with Shoal's labels.
//
//go:embed reference/compose.schema.json
var ComposeSchema string
