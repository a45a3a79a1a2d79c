package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/release"
)

// packer writes the files of one release.
type packer struct {
	targets []target
	formats []release.Format
	version string
	modTime time.Time // of every packed file
	binDir  string
	outDir  string
	fast    bool

	// run sets these.
	tempDir string
	manuals []entry // man pages and shell completion
}

// entry is a file to pack.
type entry struct {
	name   string // path in the archive
	source string // path on disk
	mode   fs.FileMode
}

func programEntry(name, source string) entry { return entry{name, source, 0o755} }
func dataEntry(name, source string) entry    { return entry{name, source, 0o644} }

func (p *packer) run() error {
	if err := os.MkdirAll(p.outDir, 0o755); err != nil {
		return err
	}

	var err error
	p.tempDir, err = os.MkdirTemp("", "shoal-pack")
	if err != nil {
		return err
	}
	defer os.RemoveAll(p.tempDir)

	p.manuals, err = p.generateManuals()
	if err != nil {
		return err
	}

	machineFiles, err := p.packMachines()
	if err != nil {
		return err
	}

	clientFiles, err := p.packClients(machineFiles)
	if err != nil {
		return err
	}

	return writeChecksums(filepath.Join(p.outDir, release.ChecksumFile), slices.Concat(machineFiles, clientFiles))
}

// generateManuals lets this machine's client describe itself.
func (p *packer) generateManuals() ([]entry, error) {
	cmd := exec.Command(filepath.Join(p.binDir, "shoal"), "manuals", filepath.Join(p.tempDir, "share"))
	cmd.Env = []string{"HOME=" + p.tempDir} // the caller's settings would show up as defaults
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}

	var entries []entry
	err := fs.WalkDir(os.DirFS(p.tempDir), "share", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			entries = append(entries, dataEntry(name, filepath.Join(p.tempDir, name)))
		}
		return err
	})
	return entries, err
}

// packMachines writes the files that install Shoal on Linux machines and returns their paths.
func (p *packer) packMachines() ([]string, error) {
	var files []string
	for _, t := range p.targets {
		for _, format := range machineFormats {
			if t.os != "linux" || !slices.Contains(p.formats, format) {
				continue
			}

			file := filepath.Join(p.outDir, release.FileName(p.version, t.arch, format))
			if err := p.packMachine(file, t, format); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}

			files = append(files, file)
		}
	}

	return files, nil
}

func (p *packer) packMachine(file string, t target, format release.Format) error {
	entries, err := p.listPrograms(t)
	if err != nil {
		return err
	}

	unit, err := p.generateUnit(format)
	if err != nil {
		return err
	}

	entries = append(entries, unit,
		dataEntry("share/shoal/daemon.json", "dist/daemon.json"),
		dataEntry("share/doc/shoal/copyright", "LICENSE"))
	entries = append(entries, p.manuals...)
	if format == release.Archive {
		return p.writeArchive(file, entries)
	}

	return p.writePackage(file, t, format, entries)
}

// listPrograms returns an entry for each program in cmd. The client is first, so that `shoal up` finds it without
// unpacking the rest.
func (p *packer) listPrograms(t target) ([]entry, error) {
	dirs, err := os.ReadDir("cmd")
	if err != nil {
		return nil, err
	}

	entries := []entry{programEntry("bin/shoal", p.programPath(t, "shoal"))}
	for _, d := range dirs {
		if d.IsDir() && d.Name() != "shoal" && d.Name() != "internal" {
			entries = append(entries, programEntry("bin/"+d.Name(), p.programPath(t, d.Name())))
		}
	}

	return entries, nil
}

// programPath returns where the Makefile puts a program for t.
func (p *packer) programPath(t target, name string) string {
	if t == (target{runtime.GOOS, runtime.GOARCH}) {
		return filepath.Join(p.binDir, name)
	}
	return filepath.Join(p.binDir, t.os+"_"+t.arch, name)
}

// generateUnit writes the systemd unit for the prefix that a format installs to.
func (p *packer) generateUnit(format release.Format) (entry, error) {
	prefix, name := packagePrefix, "lib/systemd/system/shoal.service"
	if format == release.Archive {
		prefix, name = "/usr/local", "share/shoal/shoal.service"
	}

	template, err := os.ReadFile("dist/shoal.service")
	if err != nil {
		return entry{}, err
	}

	unit := dataEntry(name, filepath.Join(p.tempDir, "shoal.service"))
	return unit, os.WriteFile(unit.source, bytes.ReplaceAll(template, []byte("@PREFIX@"), []byte(prefix)), unit.mode)
}

// packClients bundles each target's client with machineFiles and returns the bundles' paths.
func (p *packer) packClients(machineFiles []string) ([]string, error) {
	if !slices.Contains(p.formats, clientFormat) {
		return nil, nil
	}

	checksums := filepath.Join(p.tempDir, release.ChecksumFile)
	if err := writeChecksums(checksums, machineFiles); err != nil {
		return nil, err
	}

	shared := []entry{dataEntry("shoal/LICENSE", "LICENSE")}
	for _, file := range append([]string{checksums}, machineFiles...) {
		shared = append(shared, dataEntry("shoal/"+release.MachinesDir+"/"+filepath.Base(file), file))
	}

	var files []string
	for _, t := range p.targets {
		// Each system gets a format that it unpacks without further tools.
		program, extension := "shoal", "tar.gz"
		if t.os == "windows" {
			program, extension = "shoal.exe", "zip"
		}

		file := filepath.Join(p.outDir, fmt.Sprintf("shoal-client_%s_%s_%s.%s", p.version, t.os, t.arch, extension))
		client := programEntry("shoal/"+program, p.programPath(t, program))
		if err := p.writeArchive(file, append([]entry{client}, shared...)); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}

		files = append(files, file)
	}

	return files, nil
}
