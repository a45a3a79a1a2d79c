// Runs AWS's own validator on dist/aws.yaml and on broken copies; see make aws-template.
const assert = require("node:assert");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { test, after } = require("node:test");
const { CompositeEngine, TemplateFile } = require("@aws/cloudformation-validate");

const engine = new CompositeEngine();
const template = fs.readFileSync(path.join(__dirname, "../../dist/aws.yaml"), "utf8");
const dir = fs.mkdtempSync(path.join(os.tmpdir(), "shoal-"));
after(() => fs.rmSync(dir, { recursive: true }));

// validate returns errors and warnings. The rules of OpenPorts=all are intended, since the listeners decide.
function validate(text) {
  const file = path.join(dir, "aws.yaml");
  fs.writeFileSync(file, text);
  return engine
    .validateTemplate(new TemplateFile(file))
    .diagnostics.filter((d) => d.severity !== "INFO")
    .map((d) => `${d.ruleId} ${d.entity?.logicalId}: ${d.message}`)
    .filter((finding) => !/^W2508 Public(LowTCP|HighTCP|UDP):/.test(finding));
}

test("the template is valid", () => assert.deepStrictEqual(validate(template), []));

test("Source refuses the releases that never complete the launch hook", () => {
  const pattern = new RegExp(`^${template.match(/AllowedPattern: (.*https.*)/)[1]}$`);
  const accepts = (version) => pattern.test(`https://example.org/shoal_${version}_amd64.tar.zst`);
  const versions = ["0.1.0", "0.2.0", "0.2.1-dev.5+abc", "0.3.0", "0.12.0", "10.2.0"];
  assert.deepStrictEqual(versions.filter(accepts), versions.slice(2));
});

for (const zones of ["us-east-1a,us-east-1c", "us-east-1a,us-east-1c,us-east-1d"]) {
  test(`the template is valid with Zones=${zones}`, () => {
    const changed = template.replace(/(\n  Zones:[^]*?Default: )""/, `$1"${zones}"`);
    assert.notStrictEqual(changed, template);
    assert.deepStrictEqual(validate(changed), []);
  });
}

for (const [good, bad, finding] of [
  ["MapPublicIpOnLaunch", "MapPublicIPOnLaunch", /MapPublicIPOnLaunch/],
  ["!Ref ZoneB,", "!Ref ZoneD,", /ZoneD/],
  ['!If [HasZoneC, !Ref ZoneC, !Ref "AWS::NoValue"]', "!Ref ZoneC", /ZoneC/],
  ["HeartbeatTimeout: 300", "HeartbeatTimeout: soon", /soon/],
  ["Balancer.DNSName", "Balancer.HostName", /HostName/],
  ["${Source}", "${Origin}", /Origin/],
  ['      MaxSize: "7"\n', "", /MaxSize/],
]) {
  test(`a copy without ${good.trim()} is refused`, () => {
    assert.match(validate(template.replace(good, bad)).join("\n"), finding);
  });
}
