import { ago, bytes, dayAndSecond, sentence } from "../data/format";
import type { Claim, Report } from "../data/report";
import { objectHref } from "../data/route";
import { Folded } from "./basics";

const resource = "persistentvolumeclaims";

/** One row for each claim, with the findings about it. */
export function Claims({ claims, report }: { claims: Claim[]; report: Report }) {
  const findings = report.findings.flatMap((f) => [f, ...(f.symptoms ?? [])]).filter((f) => f.resource === resource);
  return (
    <Folded items={claims} first={50}>
      {(claim) => (
        <li key={`${claim.namespace}/${claim.name}`} class={`claim ${claim.status}`}>
          <div>
            <h3>
              <a href={objectHref(resource, claim)}>
                {claim.namespace}/{claim.name}
              </a>
            </h3>
            <small class="muted">{[claim.class, claim.node && `on ${claim.node}`].filter(Boolean).join(" ")}</small>
          </div>
          <Fullness {...claim} />
          <p title={claim.lastBackup && dayAndSecond(claim.lastBackup)}>
            {claim.lastBackup && !claim.leftOut ? (
              `Backed up ${ago(claim.lastBackup)}`
            ) : (
              <span class="muted">{claim.leftOut ? "Left out of backups on purpose" : "No backup"}</span>
            )}
          </p>
          {findings
            .filter((f) => f.namespace === claim.namespace && f.name === claim.name)
            .map((f) => (
              <p key={f.key} class={`toned ${f.status}`}>
                {sentence(f.message)} {f.detail && sentence(f.detail)}
              </p>
            ))}
        </li>
      )}
    </Folded>
  );
}

function Fullness({ size, bytes: fill }: Claim) {
  const capacity = fill?.capacity || size;
  return (
    <div class="meters">
      <div>
        <span>
          {fill ? bytes(fill.used) : "Usage unknown"}
          <span class="muted"> / {bytes(capacity)}</span>
        </span>
        {fill && capacity > 0 && <span>{Math.round((100 * fill.used) / capacity)}%</span>}
        <progress aria-label="Used" value={fill?.used ?? 0} max={capacity} />
      </div>
    </div>
  );
}
