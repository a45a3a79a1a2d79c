package main

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/devbuild"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// packer writes the files of one release.
type packer struct {
	targets []target
	formats []release.Format
	version string
	modTime time.Time // of every packed file
	binDir  string
	outDir  string
	key     string // for ssh-keygen, or ""
	fast    bool

	onlyClient *target
	carriedDir string

	maxBundleSize int64  // in bytes
	goVersion     string // which must have built what is signed
	signUnchecked bool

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
	if err := p.checkSignable(); err != nil {
		return err
	}
	if err := p.checkOptimized(); err != nil {
		return err
	}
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

	if p.onlyClient != nil {
		return p.writeClient(*p.onlyClient)
	}

	machineFiles, err := p.packMachines(p.outDir, machineFormats...)
	if err != nil {
		return err
	}

	clientFiles, err := p.packClients(machineFiles)
	if err != nil {
		return err
	}

	sources, err := p.packSources()
	if err != nil {
		return err
	}

	_, err = p.listFiles(p.outDir, slices.Concat(machineFiles, clientFiles, sources))
	return err
}

// listFiles writes the checksums of files into dir, signs them if there is a key, and returns the paths that it wrote.
func (p *packer) listFiles(dir string, files []string) ([]string, error) {
	list, signature := filepath.Join(dir, release.ChecksumFile), filepath.Join(dir, release.SignatureFile)
	if err := writeChecksums(list, files); err != nil {
		return nil, err
	}
	if p.key == "" {
		return []string{list}, os.RemoveAll(signature) // an earlier one would not match
	}

	signer, err := publisher.Load()
	if err != nil {
		return nil, err
	}

	return []string{list, signature}, signer.Sign(context.Background(), list, p.key)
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
func (p *packer) packMachines(dir string, formats ...release.Format) ([]string, error) {
	var files []string
	for _, t := range p.targets {
		for _, format := range formats {
			if t.os != "linux" || !slices.Contains(p.formats, format) {
				continue
			}

			file := filepath.Join(dir, release.FileName(p.version, t.arch, format))
			if err := p.packMachine(file, t, format); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}

			files = append(files, file)
		}
	}

	return files, nil
}

func (p *packer) packMachine(file string, t target, format release.Format) error {
	entries, err := p.listContents(t, format)
	if err != nil {
		return err
	}
	if format != release.Archive {
		return p.writePackage(file, t, format, entries, p.packageCompression(format))
	}

	for _, other := range packageFormats {
		if !slices.Contains(p.formats, other) {
			continue
		}

		e, err := p.generateRecipe(t, other)
		if err != nil {
			return fmt.Errorf("the recipe for its .%s: %w", other, err)
		}

		entries = append(entries, e)
	}

	return p.writeArchive(file, entries)
}

// listContents returns what a format installs.
func (p *packer) listContents(t target, format release.Format) ([]entry, error) {
	entries, err := p.listPrograms(t)
	if err != nil {
		return nil, err
	}

	unit, err := p.generateUnit(format)
	if err != nil {
		return nil, err
	}

	carried, err := p.listCarried(t)
	if err != nil {
		return nil, err
	}

	entries = append(entries, carried...)
	entries = append(entries, unit,
		dataEntry("share/shoal/daemon.json", "dist/daemon.json"),
		dataEntry("share/doc/shoal/copyright", "LICENSE"))
	return append(entries, p.manuals...), nil
}

// firstPrograms begin an archive. The client is first, so that `shoal up` finds it without unpacking the rest. Each of
// the others has much of the same code as the one before it, which zstd finds only within [zstdWindow].
var firstPrograms = []string{"shoal", "shoald", "shoal-buildkit"}

// listPrograms returns an entry for each program in cmd that machines get.
func (p *packer) listPrograms(t target) ([]entry, error) {
	dirs, err := os.ReadDir("cmd")
	if err != nil {
		return nil, err
	}

	names := slices.Clone(firstPrograms)
	for _, d := range dirs {
		isForMachines := d.IsDir() && d.Name() != "internal" && !slices.Contains(t.clientNames(), d.Name())
		if isForMachines && !slices.Contains(names, d.Name()) {
			names = append(names, d.Name())
		}
	}

	var entries []entry
	for _, name := range names {
		entries = append(entries, programEntry("bin/"+name, p.programPath(t, name)))
	}

	return entries, nil
}

// checkOptimized returns an error if a program to be packed is a development build, unless the files are for a test.
func (p *packer) checkOptimized() error {
	if p.fast {
		return nil
	}

	for _, t := range p.targets {
		programs, err := p.listPrograms(t)
		if err != nil {
			return err
		}

		for _, program := range programs {
			if err := devbuild.Refuse(program.source); err != nil {
				return err
			}
		}
	}

	return nil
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

	unit := dataEntry(name, filepath.Join(p.tempDir, string(format)+".service"))
	return unit, os.WriteFile(unit.source, bytes.ReplaceAll(template, []byte("@PREFIX@"), []byte(prefix)), unit.mode)
}

// packClients bundles each target's client with the archives among machineFiles, and returns the bundles' paths.
func (p *packer) packClients(machineFiles []string) ([]string, error) {
	if !slices.Contains(p.formats, clientFormat) {
		return nil, nil
	}

	isPackage := func(file string) bool { return !strings.HasSuffix(file, string(release.Archive)) }
	archives := slices.DeleteFunc(slices.Clone(machineFiles), isPackage)

	// The release's list names the bundles, so they need a list of their own.
	lists, err := p.listFiles(p.tempDir, archives)
	if err != nil {
		return nil, err
	}

	shared := []entry{dataEntry("shoal/LICENSE", "LICENSE")}
	for _, file := range slices.Concat(lists, archives) {
		shared = append(shared, dataEntry("shoal/"+release.MachinesDir+"/"+filepath.Base(file), file))
	}

	var files []string
	for _, t := range p.targets {
		file := filepath.Join(p.outDir, release.ClientFileName(p.version, t.os, t.arch))
		if err := p.writeArchive(file, append(p.listClientPrograms(t), shared...)); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if err := checkSize(file, p.maxBundleSize); err != nil {
			return nil, err
		}

		files = append(files, file)
	}

	return files, nil
}

// listClientPrograms returns the programs of t's bundle. Only a test may do without [cloudProgram].
func (p *packer) listClientPrograms(t target) (entries []entry) {
	for i, name := range t.clientNames() {
		if _, err := os.Stat(p.programPath(t, name)); err == nil || i == 0 || !p.fast {
			entries = append(entries, programEntry("shoal/"+name, p.programPath(t, name)))
		}
	}
	return entries
}

// writeClient writes t's client and the archives as an unpacked bundle has them.
func (p *packer) writeClient(t target) error {
	dir := filepath.Join(p.outDir, release.MachinesDir)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	archives, err := p.packMachines(dir, release.Archive)
	if err != nil {
		return err
	}
	if _, err := p.listFiles(dir, archives); err != nil {
		return err
	}

	for _, e := range p.listClientPrograms(t) {
		program, err := os.ReadFile(e.source)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(p.outDir, filepath.Base(e.source)), program, e.mode); err != nil {
			return err
		}
	}
	return nil
}

func checkSize(file string, limit int64) error {
	info, err := os.Stat(file)
	if err == nil && info.Size() > limit {
		return fmt.Errorf("%s has %d bytes, and may have %d: find what has grown", file, info.Size(), limit)
	}

	return err
}
