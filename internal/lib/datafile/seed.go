package datafile

import (
	"path"
	"slices"
	"strings"
)

// SeedNoteName is the file at the top of a seed's image that holds its [SeedNote] as JSON. No container sees it, and it
// is no part of the image's Source hash. Seeds from 0.6.0 and earlier have none.
const SeedNoteName = ".shoal-seed.json"

// SeedNote tells a node for which parts of a seed Git does not vouch. Its names are relative to the seed, and that of a
// folder stands for all that is in it.
type SeedNote struct {
	// IsData is set if Git does not track the seed at all, so that it needed --allow untracked.
	IsData bool `json:",omitempty"`
	// Untracked names what the seed has although Git does not track it.
	Untracked []string `json:",omitempty"`
	// Ignored names what is in the user's folder, and is left out because Git ignores it.
	Ignored []string `json:",omitempty"`
	// IgnoreFiles has the text of each .gitignore that bears on the seed, by its folder. They tell of the ignored files
	// that a fresh clone lacks. Those folders are relative to the repository's top, as is Path, the seed's own.
	IgnoreFiles map[string]string `json:",omitempty"`
	Path        string            `json:",omitempty"`
}

// IsSQLite reports whether a path with slashes is named like an SQLite database.
func IsSQLite(file string) bool {
	extension := path.Ext(file)
	return Matches(file) && (extension == ".db" || extension == ".sqlite" || extension == ".sqlite3")
}

// These two lists name what is safe to bring into a folder in use. A missing extension only makes a fill keep more.
var (
	codeExtensions = strings.Fields(`.py .js .mjs .ts .php .rb .pl .lua .go .rs .java .cs .ex .sh .html .css
		.yaml .yml .toml .conf`)
	documentExtensions = strings.Fields(`.jpg .jpeg .png .gif .webp .avif .svg .ico .mp3 .mp4 .webm .pdf .md .csv .log`)
)

// IsCode reports whether a path with slashes is named like source code or settings, which people write.
func IsCode(file string) bool { return slices.Contains(codeExtensions, path.Ext(file)) }

// StandsAlone reports whether a path with slashes is named like a file that needs no others beside it, apart from an
// SQLite database's journal.
func StandsAlone(file string) bool {
	extension, _, _ := strings.Cut(strings.ToLower(path.Ext(file)), "-")
	return IsSQLite("a"+extension) || slices.Contains(documentExtensions, extension)
}
