package images

import (
	"archive/tar"
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// ownFiles has a folder for each image, with its entry point and settings at their paths in the image.
//
//go:embed software
var ownFiles embed.FS

// recipe says how to make an image of real software from the distribution's packages. The images take the same
// variables, and keep their data in the same places, as those that users run under these names.
type recipe struct {
	name     string
	packages []string
	without  []string // dependencies that this image does not need
	extra    []entry  // what the packages' scripts would have made
	config   v1.Config
	set      Set // the default is Usual
}

// Set names the images that are built together, on one base layer.
type Set string

// The sets of images.
const (
	Usual  Set = "usual"  // nginx, Redis, PostgreSQL, Python, PHP, MariaDB and WordPress
	Long   Set = "long"   // what only the long tests use: RabbitMQ, MongoDB, Node, Java, and Debian with Patroni
	Trixie Set = "trixie" // PostgreSQL 17, for which apt-get must read the archive of Debian 13
)

var base = recipe{
	name:     "base",
	packages: []string{"bash", "dash", "coreutils", "findutils", "grep", "hostname", "sed", "tar", "util-linux"},
	extra: []entry{
		dir("usr"), link("bin", "usr/bin"), link("sbin", "usr/sbin"), link("lib", "usr/lib"),
		link("lib64", "usr/lib64"), dir("tmp", 0o1777), dir("run"), dir("var"), link("var/run", "/run"),
	},
}

var recipes = []recipe{
	{
		name:     "nginx:1",
		packages: []string{"nginx"},
		config: v1.Config{
			Cmd:          []string{"nginx", "-g", "daemon off;"},
			ExposedPorts: setOf("80/tcp"),
			StopSignal:   "SIGQUIT",
		},
	},
	{
		name:     "redis:7",
		packages: []string{"redis-server"},
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"redis-server"},
			WorkingDir:   "/data",
			Volumes:      setOf("/data"),
			ExposedPorts: setOf("6379/tcp"),
		},
	},
	newPostgresRecipe("postgres:15", "postgresql", Usual),
	newPostgresRecipe("postgres:17", "postgresql-17", Trixie),
	{
		name: "python:3.11",
		packages: []string{
			"python3-pip", "python3-flask", "python3-gunicorn", "python3-psycopg", "curl",
			"python3-django", "python3-psycopg2", // Debian 12's Django knows only the older driver
		},
		extra:  []entry{link("usr/bin/python", "python3")},
		config: v1.Config{Cmd: []string{"python3"}, Env: []string{"LANG=C.UTF-8"}},
	},
	{
		name:     "mariadb:10.11",
		packages: []string{"mariadb-server-core", "mariadb-client"},
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"mariadbd"},
			Volumes:      setOf("/var/lib/mysql"),
			ExposedPorts: setOf("3306/tcp"),
		},
	},
	{
		name:     "wordpress:7",
		packages: []string{"wordpress", "wordpress-theme-twentytwentythree", "libapache2-mod-php", "php-xml", "curl"},
		without:  []string{"mariadb-client", "mariadb-client-core"},
		extra:    []entry{file("etc/ssl/certs/ca-certificates.crt", 0o644, nil)},
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"apache2-foreground"},
			Env:          []string{"PHP_INI_SCAN_DIR=/etc/php/conf.d"},
			WorkingDir:   "/var/www/html",
			Volumes:      setOf("/var/www/html"),
			ExposedPorts: setOf("80/tcp"),
			StopSignal:   "SIGWINCH",
		},
	},
	{
		name:     "rabbitmq:3",
		packages: []string{"rabbitmq-server", "amqp-tools"},
		extra: []entry{
			// Debian's wrappers of these programs need su.
			link("usr/sbin/rabbitmq-server", "/usr/lib/rabbitmq/bin/rabbitmq-server"),
			link("usr/sbin/rabbitmq-plugins", "/usr/lib/rabbitmq/bin/rabbitmq-plugins"),
			link("usr/sbin/rabbitmqctl", "/usr/lib/rabbitmq/bin/rabbitmqctl"),
			link("usr/sbin/rabbitmq-env", "/usr/lib/rabbitmq/bin/rabbitmq-env"),
		},
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"rabbitmq-server"},
			Env:          []string{"HOME=/var/lib/rabbitmq", "LANG=C.UTF-8", "RABBITMQ_LOGS=-"},
			Volumes:      setOf("/var/lib/rabbitmq"),
			ExposedPorts: setOf("5672/tcp"),
		},
		set: Long,
	},
	{
		name:     "mongo:8",
		packages: []string{"python3-pymongo"},
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"mongod"},
			Volumes:      setOf("/data/db"),
			ExposedPorts: setOf("27017/tcp"),
		},
		set: Long,
	},
	{
		name:     "php:8-fpm",
		packages: []string{"php-fpm", "php-mysql", "php-twig", "php-symfony-http-foundation"},
		without:  []string{"systemd", "libsystemd-shared"},
		config: v1.Config{
			Cmd:          []string{"php-fpm"},
			Env:          []string{"PHP_INI_SCAN_DIR=/usr/local/etc/php/conf.d"},
			WorkingDir:   "/var/www/html",
			ExposedPorts: setOf("9000/tcp"),
			StopSignal:   "SIGQUIT",
		},
	},
	{
		name:     "node:18",
		packages: []string{"nodejs", "node-express", "node-sqlite3"},
		config:   v1.Config{Cmd: []string{"node"}},
		set:      Long,
	},
	{
		name:     "openjdk:17",
		packages: []string{"default-jdk-headless", "libjetty9-java", "curl"},
		extra: []entry{
			link("usr/bin/java", "/usr/lib/jvm/default-java/bin/java"),
			link("usr/bin/javac", "/usr/lib/jvm/default-java/bin/javac"),
		},
		config: v1.Config{Cmd: []string{"java"}, Env: []string{"LANG=C.UTF-8"}},
		set:    Long,
	},
	{
		name:     "debian:12-slim",
		packages: preinstalled,
		extra:    []entry{file("etc/apt/preinstalled", 0o644, []byte(strings.Join(preinstalled, "\n")+"\n"))},
		config:   v1.Config{Cmd: []string{"bash"}},
		set:      Long,
	},
}

func newPostgresRecipe(name, server string, set Set) recipe {
	extra := []entry{link("usr/local/bin/docker-entrypoint.sh", "entrypoint")}
	for _, program := range []string{"pg_basebackup", "pg_ctl", "pg_dumpall", "pg_isready", "vacuumdb"} {
		extra = append(extra, link("usr/local/bin/"+program, "psql"))
	}

	return recipe{
		name:     name,
		packages: []string{server, "diffutils", "gosu", "gzip"},
		extra:    extra,
		config: v1.Config{
			Entrypoint:   []string{"entrypoint"},
			Cmd:          []string{"postgres"},
			Env:          []string{"PGDATA=/var/lib/postgresql/data", "LANG=C.UTF-8"},
			Volumes:      setOf("/var/lib/postgresql/data"),
			ExposedPorts: setOf("5432/tcp"),
			StopSignal:   "SIGINT",
		},
		set: set,
	}
}

// preinstalled is what examples/postgres-ha needs of Debian. The lab has no mirror, so its image of Debian comes with
// these packages, and has an apt-get that refuses all others.
var preinstalled = []string{
	"postgresql-15", "patroni", "python3-etcd", "etcd-server", "etcd-client", "haproxy", "curl", "passwd",
}

func setOf(name string) map[string]struct{} { return map[string]struct{}{name: {}} }

// WriteSoftware builds a set of images, and writes them to dir like [Write]. It downloads their packages with apt-get,
// and installs nothing.
func WriteSoftware(ctx context.Context, dir string, set Set, progress func(image string)) error {
	if !slices.Contains([]Set{Usual, Long, Trixie}, set) {
		return fmt.Errorf("there is no set of images %q: choose %s, %s or %s", set, Usual, Long, Trixie)
	}

	inBase, err := resolvePackages(ctx, base.packages)
	if err != nil {
		return err
	}

	baseLayer, err := base.buildLayer(ctx, inBase)
	if err != nil {
		return fmt.Errorf("the base layer: %w", err)
	}

	for _, r := range recipes {
		if cmp.Or(r.set, Usual) != set {
			continue
		}

		progress(r.name)
		img, err := r.buildOn(ctx, baseLayer, inBase)
		if err != nil {
			return fmt.Errorf("image %s: %w", r.name, err)
		}

		if err := Write(dir, Image{Name: r.name, Image: img}); err != nil {
			return fmt.Errorf("image %s: %w", r.name, err)
		}
	}

	return nil
}

// buildOn builds the image, with the packages that the base layer lacks.
func (r recipe) buildOn(ctx context.Context, baseLayer v1.Layer, inBase []string) (v1.Image, error) {
	packages, err := resolvePackages(ctx, r.packages)
	if err != nil {
		return nil, err
	}

	packages = slices.DeleteFunc(packages, func(p string) bool {
		return slices.Contains(inBase, p) || slices.Contains(r.without, p)
	})
	layer, err := r.buildLayer(ctx, packages)
	if err != nil {
		return nil, err
	}

	r.config.Env = append([]string{usualPath}, r.config.Env...)
	return assemble(r.config, baseLayer, layer)
}

// buildLayer returns a layer of the packages' files and the recipe's own, which win.
func (r recipe) buildLayer(ctx context.Context, packages []string) (v1.Layer, error) {
	folder, _, _ := strings.Cut(r.name, ":")
	own, err := readOwnFiles("software/" + folder)
	if err != nil {
		return nil, err
	}

	packaged, err := readPackages(ctx, packages)
	if err != nil {
		return nil, err
	}

	bytecode, err := compilePythonLibraries(ctx, packaged)
	if err != nil {
		return nil, err
	}

	byName := map[string]entry{}
	for _, e := range slices.Concat(packaged, bytecode, own, r.extra) {
		byName[strings.TrimSuffix(e.header.Name, "/")] = e
	}

	var files, hardLinks []entry
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if e := byName[name]; e.header.Typeflag == tar.TypeLink {
			hardLinks = append(hardLinks, e)
		} else {
			files = append(files, e)
		}
	}

	return newPlainLayer(append(files, hardLinks...))
}

// readOwnFiles returns the files of a folder of ownFiles. Those in a bin are executable.
func readOwnFiles(folder string) ([]entry, error) {
	var entries []entry
	err := fs.WalkDir(ownFiles, folder, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // the image has only its packages' files
			return nil
		}
		if err != nil || d.IsDir() {
			return err
		}

		mode := int64(0o644)
		if strings.Contains(path, "/bin/") {
			mode = 0o755
		}

		data, err := ownFiles.ReadFile(path)
		entries = append(entries, file(strings.TrimPrefix(path, folder+"/"), mode, data))
		return err
	})

	return entries, err
}
