// The navigation and the signed-in user.

import { LogIn, LogOut, Moon, Search, Sun } from "lucide-preact";
import { request, session } from "../api/request";
import type { Session } from "../api/types";
import icon from "../icon.svg";
import { link, route } from "../route";
import { Button } from "../ui/controls";
import { DialogButton } from "../ui/dialog";
import { notify } from "../ui/states";
import { GoTo } from "./go-to";
import { SECTIONS } from "./sections";
import { askAgainAtProvider } from "./single-sign-on";
import { theme, toggleTheme } from "./theme";

export function Sidebar({ user }: { user: Session }) {
  const [current = ""] = route.value.segments;
  const isDark = theme.value === "dark";
  const role = user.administrator ? "Administrator" : "User";

  return (
    <aside class="sidebar">
      <div>
        <Brand />
        <DialogButton icon={Search} opens={<GoTo />}>
          Go to…<kbd>Ctrl K</kbd>
        </DialogButton>
        <nav aria-label="Main">
          {SECTIONS.map(({ heading, segment, title, icon: Icon }) => (
            <>
              {heading && <small>{heading}</small>}
              <a href={link([segment])} aria-current={segment === current && "page"}>
                <Icon size={17} />
                {title}
              </a>
            </>
          ))}
        </nav>
        <small class="about">
          Version {user.version}
          <a href="assets/licenses.txt">Licenses</a>
        </small>
        <div class="account">
          <div class="grow">
            <strong>{user.open ? "Open access" : user.user}</strong>
            <small>{user.open ? "No users exist" : role}</small>
          </div>
          <Button
            kind="quiet"
            icon={isDark ? Sun : Moon}
            label={isDark ? "Use the light theme" : "Use the dark theme"}
            onClick={toggleTheme}
          />
          {!user.open && (
            <Button
              kind="quiet"
              icon={user.anonymous ? LogIn : LogOut}
              label={user.anonymous ? "Sign in" : "Sign out"}
              onClick={signOut}
            />
          )}
        </div>
      </div>
    </aside>
  );
}

export function Brand() {
  return (
    <div class="brand">
      <img src={icon} alt="" width={28} height={28} />
      Daybook
    </div>
  );
}

async function signOut() {
  try {
    await request("DELETE", "session");
    sessionStorage.clear();
    if (!session.value?.anonymous) askAgainAtProvider();
    session.value = null;
  } catch (error) {
    notify(`You are still signed in. ${(error as Error).message}`);
  }
}
