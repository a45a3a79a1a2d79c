package site

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spdx/tools-golang/spdx"

	"shoal.dev/shoal/internal/lib/release"
)

// noAssertion is SPDX's word for what the author does not know.
const noAssertion = "NOASSERTION"

var notInID = regexp.MustCompile(`[^0-9A-Za-z.-]+`)

func spdxFileName(version string) string { return "shoal_" + version + ".spdx.json" }

// describeRelease returns an SPDX 2.3 document: the release contains programs, and each program its components. The
// same files give the same document.
func (s Site) describeRelease(r releaseDir) ([]byte, error) {
	console, err := readConsolePackages(s.ConsoleLockFile)
	if err != nil {
		return nil, err
	}

	programs, err := r.listPrograms(console)
	if err != nil {
		return nil, err
	}

	created := time.Unix(0, 0)
	if len(programs) > 0 {
		created = programs[0].built // pack gives every file the commit's time
	}

	address := s.Publisher.Site + "/" + release.ReleasesDir + "/" + strings.ReplaceAll(r.version, "+", "%2B") + "/"
	doc := document{
		known: map[spdx.ElementID]bool{},
		Document: spdx.Document{
			SPDXVersion:       spdx.Version,
			DataLicense:       spdx.DataLicense,
			SPDXIdentifier:    "DOCUMENT",
			DocumentName:      "shoal-" + r.version,
			DocumentNamespace: address + "spdx",
			CreationInfo: &spdx.CreationInfo{
				Creators: []spdx.Creator{{CreatorType: "Tool", Creator: "shoal-mksite-" + r.version}},
				Created:  created.UTC().Format(time.RFC3339),
			},
		},
	}

	root := &spdx.Package{
		PackageSPDXIdentifier:   "shoal",
		PackageName:             "shoal",
		PackageVersion:          r.version,
		PackageDownloadLocation: noAssertion,
		PackageLicenseDeclared:  "Apache-2.0",
	}
	doc.add(doc.SPDXIdentifier, spdx.RelationshipDescribes, root)

	for _, p := range programs {
		described := describeProgram(p, r.version)
		doc.add(root.PackageSPDXIdentifier, spdx.RelationshipContains, described)
		for i, c := range p.components {
			// carried.txt and the build data may name the same one, and only the first knows its license.
			if !slices.ContainsFunc(p.components[:i], func(other component) bool { return other.purl == c.purl }) {
				doc.add(described.PackageSPDXIdentifier, spdx.RelationshipContains, describeComponent(c))
			}
		}
	}

	text, err := json.MarshalIndent(doc.Document, "", " ")
	return append(text, '\n'), err
}

// document lists each package once, however many others contain it.
type document struct {
	spdx.Document
	known map[spdx.ElementID]bool
}

func (d *document) add(parent spdx.ElementID, relationship string, p *spdx.Package) {
	if !d.known[p.PackageSPDXIdentifier] {
		d.known[p.PackageSPDXIdentifier] = true
		d.Packages = append(d.Packages, p)
	}

	d.Relationships = append(d.Relationships, &spdx.Relationship{
		RefA:         spdx.DocElementID{ElementRefID: parent},
		RefB:         spdx.DocElementID{ElementRefID: p.PackageSPDXIdentifier},
		Relationship: relationship,
	})
}

func describeProgram(p program, version string) *spdx.Package {
	return &spdx.Package{
		PackageSPDXIdentifier:   spdx.ElementID(notInID.ReplaceAllString(p.name+"-"+p.platform, "-")),
		PackageName:             p.name,
		PackageVersion:          version,
		PackageSummary:          "for " + p.platform,
		PackageDownloadLocation: noAssertion,
		PackageChecksums:        []spdx.Checksum{{Algorithm: spdx.SHA256, Value: p.sha256}},
		PrimaryPackagePurpose:   "APPLICATION",
	}
}

func describeComponent(c component) *spdx.Package {
	// The hash keeps apart names that differ only in what an ID cannot hold.
	hash := sha256.Sum256([]byte(c.purl))
	return &spdx.Package{
		PackageSPDXIdentifier:   spdx.ElementID(fmt.Sprintf("%s-%x", notInID.ReplaceAllString(c.name, "-"), hash[:4])),
		PackageName:             c.name,
		PackageVersion:          c.version,
		PackageDownloadLocation: noAssertion,
		PackageLicenseDeclared:  cmp.Or(c.license, noAssertion),
		PackageExternalReferences: []*spdx.PackageExternalReference{
			{Category: spdx.CategoryPackageManager, RefType: spdx.PackageManagerPURL, Locator: c.purl},
		},
	}
}
