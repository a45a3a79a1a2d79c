package history

import (
	"path"
	"slices"
	"strings"
)

// Of 672 public Compose projects, these shares have a relative mount, and of those mounts have :ro.
const (
	percentWithRelativeMount = 57
	percentReadOnly          = 4
)

// drawProject writes a Compose project and starts it. Sometimes a second project runs beside it.
func (d *drawing) drawProject() {
	if d.chance(35) {
		d.add("nodes 3")
	}
	if d.chance(15) {
		d.add("name")
	}

	d.usesFolder = d.chance(percentWithRelativeMount)
	var needs string
	if d.chance(45) {
		d.drawServer("db", "")
		needs = d.sometimes(60, "needs=db")
	}
	if d.chance(25) {
		job := pick(d, "job", "job", "job", "job=fails")
		d.add("service import %s %s %s", job, needs, d.sometimes(30, "restart=no"))
		if job != "job=fails" && d.chance(60) {
			needs = "needs=import"
		}
	}

	d.drawServer("web", needs)
	if d.chance(25) {
		d.drawServer("admin", "profile")
	}

	d.drawFiles()
	d.add("up")
	if d.chance(15) {
		d.drawNeighbor()
	}
}

func (d *drawing) drawServer(name, option string) {
	options := []string{
		option,
		pick(d, "", "", "restart=unless-stopped", "restart=unless-stopped", "restart=always", "restart=on-failure",
			"restart=no"),
		pick(d, "", "", "port", "port", "port", "port", "port=loopback", "replicas=2"),
		pick(d, "", "", "", "", "", "build", "pull-always"),
		d.sometimes(35, "health"),
		d.sometimes(15, "image-volume"),
		d.sometimes(25, "worker"),
		d.sometimes(8, "start-first"),
		d.sometimes(8, "secret"),
	}
	d.add("service %s %s", name, strings.Join(options, " "))

	service := d.FindService(name)
	d.drawMount(service, "a", d.usesFolder && (name == "web" || d.chance(70)))
	if d.chance(45) {
		d.drawMount(service, "b", d.usesFolder && d.chance(50))
	}
}

// drawMount gives a service a mount. Sources repeat and contain each other, so some are shared or nested.
func (d *drawing) drawMount(service *Service, target string, isRelative bool) {
	source := pick(d, "data", "data", service.Name+"-data", commonVolume, "", "/srv")
	if isRelative {
		source = pick(d, "./data", "./data", "./data/uploads", "./config", "./app.conf", "./app.db", ".", "../shared")
	}

	// Inside another mount, as in the common pair .:/app and /app/cache.
	target = path.Join(MountsFolder, target)
	if outer := service.Mounts; len(outer) == 1 && isWritableFolder(outer[0]) && !isFile(source) && d.chance(35) {
		target = path.Join(outer[0].Target, "inner")
	}

	// A second service often only reads, as a proxy or a backup does.
	isShared := slices.ContainsFunc(d.Services(), func(other *Service) bool {
		return slices.ContainsFunc(other.Mounts, func(m Mount) bool { return IsWithin(m.Source, source) })
	})
	readOnly := source != "" && (d.chance(percentReadOnly) || (isShared && d.chance(30)))
	d.add("mount %s %s", service.Name, Mount{Source: source, Target: target, ReadOnly: readOnly})
}

func isFile(source string) bool { return path.Ext(source) != "" && source != "." }

func isWritableFolder(m Mount) bool { return !m.ReadOnly && !isFile(m.Source) }

// drawFiles writes the files that the project needs, and others into the folders that it mounts. With Git, each is
// tracked, untracked or ignored. The last two are also what an earlier `docker compose up` would have left.
func (d *drawing) drawFiles() {
	hasGit := d.chance(65)
	var untracked []string
	for _, file := range d.drawPaths() {
		d.files = append(d.files, file)
		step := "edit " + file
		if d.chance(7) {
			step = "touch " + file
		}

		switch {
		case !hasGit || file == codeFile || d.chance(60):
			d.add("%s", step)
		case d.chance(60) && !strings.HasPrefix(file, ".."):
			d.add("ignore %s", file)
			d.add("%s", step)
		default:
			untracked = append(untracked, step)
		}
	}

	if hasGit {
		d.add("commit")
	}
	for _, step := range untracked {
		d.add("%s", step)
	}
}

// drawPaths returns the paths of the user's files, and makes some empty folders. Other sources stay missing.
func (d *drawing) drawPaths() (files []string) {
	var sources []string
	for _, service := range d.Current.Services {
		if service.Has("build") {
			sources = append(sources, codeFile)
		}
		for _, mount := range service.AllMounts() {
			if mount.IsRelative() {
				sources = append(sources, path.Clean(mount.Source))
			}
		}
	}

	slices.Sort(sources)
	for _, source := range slices.Compact(sources) {
		switch {
		case isFile(source):
			files = append(files, source)
		case d.chance(60):
			first := d.random.IntN(len(fileNames) - 1)
			for _, name := range fileNames[first : first+pick(d, 1, 2)] {
				files = append(files, path.Join(source, name))
			}
		case d.chance(40) && source != ".":
			d.add("mkdir %s", source)
		}
	}
	return files
}

// drawNeighbor starts a second project that mounts something of the first.
func (d *drawing) drawNeighbor() {
	var sources []string
	for _, mount := range d.FindService("web").Mounts {
		switch {
		case mount.IsRelative():
			sources = append(sources, path.Join("..", d.Current.Name, mount.Source))
		case mount.IsHostFolder() || mount.Source == commonVolume:
			sources = append(sources, mount.Source)
		}
	}
	if len(sources) == 0 {
		return
	}

	first := d.Current.Name
	d.add("write web %s", pick(d, fileNames...))
	d.add("cd blog")
	d.add("service other")
	d.add("mount other %s:%s/a", pick(d, sources...), MountsFolder)
	d.add("up")
	d.add("cd %s", first)
}

var composeEpisodes = []episode{
	{4, (*drawing).drawWrite},
	{2, (*drawing).drawDeletion},
	{5, (*drawing).drawRelease},
	{8, (*drawing).drawEdit},
	{2, (*drawing).drawLaterMount},
	{3, (*drawing).drawBadRelease},
	{2, (*drawing).drawNewImage},
	{5, (*drawing).drawProfile},
	{3, func(d *drawing) { d.add("restart %s", d.sometimes(40, d.pickServer().Name)) }},
	{3, (*drawing).drawPause},
	{5, (*drawing).drawDownAndUp},
	{3, (*drawing).drawFolderMove},
	{2, (*drawing).drawOneOff},
	{3, (*drawing).drawBuild},
	{1, (*drawing).drawScaling},
	{1, func(d *drawing) { d.add("prune") }},
	{3, (*drawing).drawCrash},
	{3, (*drawing).drawSickness},
	{2, func(d *drawing) { d.add("reboot") }},
}

func (d *drawing) drawDeletion() { d.add("delete %s %s", d.pickServer().Name, pick(d, fileNames...)) }

func (d *drawing) drawRelease() {
	service := d.pickService(func(s *Service) bool { return !s.Has("profile") })
	d.drawChange(service)
	d.add("up %s", d.sometimes(25, service.Name))
}

func (d *drawing) drawOneOff() {
	server := d.pickServer()
	if d.chance(25) {
		d.drawChange(server)
	}
	d.add("run %s", server.Name)
}

// drawBuild builds new code, and uses it or not.
func (d *drawing) drawBuild() {
	if server := d.pickService(func(s *Service) bool { return s.Has("build") && !s.Has("profile") }); server != nil {
		d.add("edit %s", codeFile)
		d.add("build")
		d.add("%s", pick(d, "up", "run "+server.Name, "restart"))
	}
}

// drawScaling adds or removes a replica. Under Compose, two cannot publish one port.
func (d *drawing) drawScaling() {
	server := d.pickService(func(s *Service) bool { return !s.Has("job") && !s.Has("profile") && !s.Has("port") })
	switch {
	case server == nil:
		return
	case server.Has("replicas"):
		d.add("unset %s replicas", server.Name)
	default:
		d.add("set %s replicas=2", server.Name)
	}
	d.add("up")
}

// drawEdit changes, adds or removes a file of the user's, and applies that in one of the usual ways.
func (d *drawing) drawEdit() {
	if len(d.files) == 0 {
		return
	}

	file := pick(d, d.files...)
	isInFolder := slices.Contains(fileNames, path.Base(file))
	switch {
	case isInFolder && d.chance(20):
		d.add("remove %s", file)
	case isInFolder && d.chance(30):
		d.add("edit %s", path.Join(path.Dir(file), pick(d, fileNames...)))
	default:
		d.add("edit %s", file)
	}

	if d.Current.HasGit && d.chance(50) {
		d.add("commit")
	}
	d.add("%s", pick(d, "up", "up", "up", "restart"))
}

// drawLaterMount gives a running service a new mount, or another source for one that it has.
func (d *drawing) drawLaterMount() {
	server := d.pickService(func(s *Service) bool { return !s.Has("job") && !s.Has("profile") })
	source := pick(d, "data", "later")
	if d.usesFolder {
		source = pick(d, source, "./data", "./later")
	}

	target := path.Join(MountsFolder, "c")
	if first := server.Mounts[0]; isWritableFolder(first) && d.chance(50) {
		target = first.Target
	}
	d.add("mount %s %s:%s", server.Name, source, target)
	d.add("up")
}

// drawBadRelease deploys a release in which one service fails, and then its fix. Another service may change with it.
func (d *drawing) drawBadRelease() {
	isActive := func(s *Service) bool { return !s.Has("job") && !s.Has("profile") }
	bad := d.pickService(isActive)
	d.drawChange(bad)
	d.add("set %s broken=%s", bad.Name, pick(d, "crash", "crash", "health"))

	if other := d.pickService(func(s *Service) bool { return isActive(s) && s != bad }); other != nil {
		d.drawChange(other)
		if isWritableFolder(other.Mounts[0]) && d.chance(50) {
			d.add("mount %s later:%s", other.Name, other.Mounts[0].Target)
		}
	}

	d.add("up")
	d.add("unset %s broken", bad.Name)
	d.drawChange(bad)
	d.add("up")
}

func (d *drawing) drawNewImage() {
	d.add("push")
	if d.chance(50) {
		d.add("pull")
	}
	d.add("up")
}

// drawProfile uses the service that only runs when it is named.
func (d *drawing) drawProfile() {
	if d.FindService("admin") == nil {
		return
	}
	if d.chance(30) {
		d.add("run admin")
		return
	}

	d.add("up admin")
	d.add("write admin %s", pick(d, fileNames...))
	if d.chance(70) {
		d.add("stop admin")
		d.add("%s", pick(d, "up", "restart", "start"))
	}
}

func (d *drawing) drawPause() {
	name := d.sometimes(50, d.pickServer().Name)
	d.add("stop %s", name)
	if d.chance(20) {
		d.add("reboot")
	}
	d.add("%s", pick(d, "start", "start "+name, "up", "restart"))
}

func (d *drawing) drawDownAndUp() {
	d.add("down")
	switch what := pick(d, "", "", "prune", "rename", "rename", "clone"); {
	case what == "prune":
		d.add("prune")
	case what == "rename":
		d.add("rename store%d", d.Now())
	case what == "clone" && d.Current.HasGit:
		d.add("commit")
		d.add("clone")
	}
	d.add("up")
}

// drawFolderMove renames a host folder while the project is stopped, and changes the mounts to match.
func (d *drawing) drawFolderMove() {
	const from, to = "/srv", "/big"
	isMoved := func(m Mount) bool { return m.Source == from }
	mountsIt := func(s *Service) bool { return slices.ContainsFunc(s.Mounts, isMoved) }
	if len(d.Projects) > 1 || d.pickService(mountsIt) == nil {
		return
	}

	d.add("stop")
	d.add("move-folder %s %s", path.Base(from), path.Base(to))
	for _, service := range d.Current.Services {
		for _, mount := range slices.Clone(service.Mounts) {
			if isMoved(mount) {
				mount.Source = to
				d.add("mount %s %s", service.Name, mount)
			}
		}
	}
	d.add("up")
}
