const fs = require("fs");
const path = require("path");
const express = require("express");
const sqlite3 = require("sqlite3");

const port = process.env.PORT || 3000;
const page = fs.readFileSync("index.html", "utf8");
const db = new sqlite3.Database("data/notes.db");
const app = express();

function log(message) {
  console.log(message);
  fs.appendFileSync("logs/app.log", `${new Date().toISOString()} ${message}\n`);
}

app.get("/", (req, res, next) => {
  db.get("SELECT COUNT(*) AS count FROM notes", (err, row) => {
    if (err) return next(err);
    res.send(page.replace("{{ greeting }}", process.env.GREETING).replace("{{ count }}", row.count));
  });
});

app.post("/notes", express.text(), (req, res, next) => {
  const file = path.basename(req.query.name);
  fs.writeFileSync(path.join("uploads", file), req.body);
  db.run("INSERT INTO notes (file) VALUES (?)", file, (err) => {
    if (err) return next(err);
    log(`saved ${file}`);
    res.send("saved\n");
  });
});

app.get("/report", (req, res) => setTimeout(() => res.send("done\n"), 3000));

app.get("/export", (req, res, next) => {
  db.all("SELECT file FROM notes", (err, rows) => {
    if (err) return next(err);
    res.type("text").send(rows.map((row) => fs.readFileSync(path.join("uploads", row.file))).join("\n"));
  });
});

function start() {
  app.listen(port, () => log(`listening on port ${port}`));
}

db.run("CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, file TEXT)", start);
