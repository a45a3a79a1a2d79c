package deploy_test

import "fmt"

// projectsDir has a folder for each ordinary project.
const projectsDir = "testdata/projects"

// ordinaryProject is a project as people write it for Compose, with nothing in it for Shoal's sake.
//
// Each serves on port 8080 a page with "edition-0" from pageFile, and "greeting-0" from .env. /report takes three
// seconds. One that stores notes takes them at POST /notes?name=NAME, and lists the texts of their files at /export.
type ordinaryProject struct {
	name        string
	pageFile    string
	database    string // the service that holds the data
	storesNotes bool
	hasWorker   bool // it lists the names of the notes that its worker has seen at /processed
	badReleases []badRelease
	// destruction makes a release delete all notes as it starts, and still go live.
	destruction  []fileEdit
	slowReleases []slowRelease

	layouts       []projectLayout // those that it has by itself
	app           string          // the service that runs the code
	port          int             // where app listens
	startCommand  string          // what the image of app runs
	volumeToShare string
	volumeForHost string // the volume that a host folder replaces
	// hasNotesOnHost means that volumeForHost holds the notes, so that no undo brings them back.
	hasNotesOnHost bool
}

// slowRelease is a sound change that takes long to start.
type slowRelease struct {
	name  string
	edits []fileEdit
	// outlastsQueue means that it takes longer than visitors wait.
	outlastsQueue bool
}

// badRelease is a change that breaks a project.
type badRelease struct {
	name  string
	edits []fileEdit
	cause string // a regular expression for the program's error line or, if it prints none, the wrong port

	// changesSharedFiles means that it does more to volumeToShare than append text.
	changesSharedFiles bool
	// outlastsQueue means that its start and that of the old version take longer than visitors wait.
	outlastsQueue bool
}

// mustFailNoRequest reports whether Shoal must take the release back before visitors give up.
func (r badRelease) mustFailNoRequest() bool { return r.name == crashAtOnce || r.name == wrongPort }

// fileEdit replaces a text in a file of a project. Without from, it appends to the file, which may be new.
type fileEdit struct{ file, from, to string }

// The kinds of bad release.
const (
	crashAtOnce     = "crash"
	crashAfterStart = "slow-crash"
	errorThatStays  = "stuck"
	wrongPort       = "wrong-port"
	crashOfWorker   = "worker-crash"
)

// eventsInCI are the events of the PHP project that run on Shoal at the usual size.
var eventsInCI = []string{"page", "restart", crashAtOnce}

var ordinaryProjects = []ordinaryProject{djangoProject, phpProject, nodeProject, javaProject, staticProject}

var djangoProject = ordinaryProject{
	name:        "django",
	pageFile:    "notes/templates/index.html",
	database:    "db",
	storesNotes: true,
	hasWorker:   true,
	destruction: []fileEdit{{"compose.yaml", "migrate --noinput &&",
		"migrate notes zero && python manage.py migrate &&"}},
	badReleases: []badRelease{{
		name:  crashAtOnce,
		edits: []fileEdit{{"config/settings.py", `["notes"]`, `["notes", "rest_framework"]`}},
		cause: `No module named 'rest_framework'`,
	}, {
		// Gunicorn listens while its workers load the application.
		name: crashAfterStart,
		edits: []fileEdit{{"config/wsgi.py", "application = ", `import time
time.sleep(8)  # warms up a cache
COUNTRIES = open("/app/countries.json").read()
application = `}},
		cause: `FileNotFoundError: .*countries\.json`,
	}, {
		// Each request gets a 500, since this middleware needs that of the sessions.
		name: errorThatStays,
		edits: []fileEdit{{
			"config/settings.py", `CommonMiddleware"`,
			`CommonMiddleware", "django.contrib.messages.middleware.MessageMiddleware"`,
		}},
		cause: `AssertionError: The session-based temporary`,
	}, {
		name:  wrongPort,
		edits: []fileEdit{{"compose.yaml", "0.0.0.0:8000", "0.0.0.0:8001"}},
		cause: `8001`,
	}, {
		name:  crashOfWorker,
		edits: []fileEdit{{"notes/management/commands/process_notes.py", "(processed=False)", "(done=False)"}},
		cause: `FieldError: Cannot resolve keyword 'done'`,
	}},
	slowReleases: []slowRelease{{
		// It outlasts the minute that an idle task gets.
		name:          "long-migration",
		edits:         []fileEdit{addMigration("0002_index", 70)},
		outlastsQueue: true,
	}, {
		// The task listens on a new port and not on its old one, as after a mistake in the port.
		name: "metrics-port",
		edits: []fileEdit{
			addMigration("0002_totals", 35),
			{"compose.yaml", `sh -c "python`, `sh -c "python -m http.server 9100 & python`},
		},
		outlastsQueue: true,
	}},

	layouts:       []projectLayout{noExec},
	app:           "web",
	port:          8000,
	volumeToShare: "media",
	volumeForHost: "logs",
}

// addMigration gives the Django project a migration that waits for the database.
func addMigration(name string, seconds int) fileEdit {
	return fileEdit{"notes/migrations/" + name + ".py", "", fmt.Sprintf(`from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("notes", "0001_initial")]
    operations = [migrations.RunSQL("SELECT pg_sleep(%d)")]
`, seconds)}
}

var phpProject = ordinaryProject{
	name:     "php",
	pageFile: "src/templates/index.html.twig",
	destruction: []fileEdit{{"src/index.php", "$db->exec('CREATE",
		"$db->exec('DROP TABLE notes');\n$db->exec('CREATE"}},
	database:    "db",
	storesNotes: true,
	badReleases: []badRelease{{
		name:  crashAtOnce,
		edits: []fileEdit{{"pool.conf", "pm.max_children", "pm.max_childs"}},
		cause: `unknown entry 'pm\.max_childs'`,
	}, {
		name: crashAfterStart,
		edits: []fileEdit{{"entrypoint.sh", `exec "$@"`, `echo "Warming up the cache"
sleep 8
exec "$@" -d opcache.preload=/var/www/html/preload.php -d opcache.preload_user=www-data`}},
		cause: `Failed opening required`,
	}, {
		// Each request gets a 500.
		name:  errorThatStays,
		edits: []fileEdit{{"src/index.php", `Loader\FilesystemLoader`, `Loader\FileLoader`}},
		cause: `Uncaught Error: Class`,
	}, {
		name:  wrongPort,
		edits: []fileEdit{{"pool.conf", "9000", "9001"}},
		cause: `9001|Connection refused`,
	}},

	layouts:       []projectLayout{ownProxy, sharedVolume},
	app:           "app",
	startCommand:  "sh /entrypoint.sh php-fpm",
	volumeForHost: "logs",
}

var nodeProject = ordinaryProject{
	name:        "node",
	pageFile:    "index.html",
	destruction: []fileEdit{{"server.js", ", start);", `, () => db.run("DELETE FROM notes", start));`}},
	database:    "web",
	storesNotes: true,
	badReleases: []badRelease{{
		name:  crashAtOnce,
		edits: []fileEdit{{"server.js", "express();", `express().use(require("helmet")());`}},
		cause: `Cannot find module 'helmet'`,
	}, {
		name: crashAfterStart,
		edits: []fileEdit{{"server.js", ", start);", `, () => {
  console.log("warming up the cache");
  setTimeout(() => db.all("SELECT title FROM notes").wait(start), 8000);
});`}},
		cause: `SQLITE_ERROR: no such column: title`,
	}, {
		// The handler swallows the error, and the timer keeps the process.
		name: errorThatStays,
		edits: []fileEdit{{"server.js", "function start() {", `process.on("uncaughtException", console.error);
setInterval(() => db.run("VACUUM"), 3600 * 1000);

function start() {
  app.set("trust proxy", process.env.PROXIES.split(","));`}},
		cause: `TypeError: Cannot read properties of undefined`,
	}, {
		name:  wrongPort,
		edits: []fileEdit{{"server.js", "|| 3000", "|| 3001"}},
		cause: `3001`,
	}},

	app:            "web",
	port:           3000,
	startCommand:   "node server.js",
	volumeToShare:  "uploads",
	volumeForHost:  "data",
	hasNotesOnHost: true,
}

var javaProject = ordinaryProject{
	name:     "java",
	pageFile: "resources/index.html",
	destruction: []fileEdit{{
		"src/Application.java", "server.start();",
		`for (java.io.File f : new java.io.File("uploads").listFiles()) f.delete(); server.start();`,
	}},
	database:    "web",
	storesNotes: true,
	badReleases: []badRelease{{
		name:  crashAtOnce,
		edits: []fileEdit{{"resources/application.properties", "port=8080", "port=${PORT}"}},
		cause: `NumberFormatException: For input string`,

		changesSharedFiles: true, // as it exits, it removes the lock file that a killed task has left beside the log
	}, {
		name:  crashAfterStart,
		edits: []fileEdit{{"resources/application.properties", "size=1000", "size=-1"}},
		cause: `IllegalArgumentException: Illegal`,
	}, {
		// The main thread dies, and the scheduler's thread keeps the process.
		name:  errorThatStays,
		edits: []fileEdit{{"src/Application.java", `"index.html"`, `"templates/index.html"`}},
		cause: `NullPointerException`,
	}, {
		name:  wrongPort,
		edits: []fileEdit{{"resources/application.properties", "port=8080", "port=8081"}},
		cause: `8081`,

		outlastsQueue: true,
	}},

	app:            "web",
	port:           8080,
	startCommand:   "java -cp 'classes:lib/*' Application",
	volumeToShare:  "logs",
	volumeForHost:  "uploads",
	hasNotesOnHost: true,
}

var staticProject = ordinaryProject{
	name:     "static",
	pageFile: "public/index.html",
	database: "web",
	badReleases: []badRelease{{
		name:  crashAtOnce,
		edits: []fileEdit{{"site.conf", "gzip on", "brotli on"}},
		cause: `unknown directive "brotli"`,
	}, {
		name: crashAfterStart,
		edits: []fileEdit{
			{"start.sh", "exec nginx", "echo 'Building the search index'\nsleep 8\nexec nginx"},
			{"site.conf", "gzip on", "include /etc/nginx/search.conf"},
		},
		cause: `open\(\) "/etc/nginx/search\.conf" failed`,
	}, {
		name: errorThatStays,
		edits: []fileEdit{
			{"start.sh", "exec nginx -g 'daemon off;'", "nginx\ntail -n 0 -f /var/log/nginx/access.log"},
			{"site.conf", "gzip on", "gzip yes"},
		},
		cause: `invalid value "yes"`,
	}, {
		name:  wrongPort,
		edits: []fileEdit{{"site.conf", "listen 80", "listen 8000"}},
		cause: `8000`,
	}},
	slowReleases: []slowRelease{{
		name:  "slow-start",
		edits: []fileEdit{{"start.sh", "exec nginx", "echo 'Building the search index'\nsleep 20\nexec nginx"}},
	}},

	app:           "web",
	port:          80,
	startCommand:  "sh /start.sh",
	volumeToShare: "logs",
	volumeForHost: "downloads",
}
