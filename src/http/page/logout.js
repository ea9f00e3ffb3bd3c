// Tells the browser's other tabs of a logout. Each tab has its own token, and ends that itself.
//
// Local storage has a mark that changes at each logout, and a tab's session storage has the mark of its login. So a tab that was
// frozen or discarded notices too.

const MARK = "logout";
const current = () => localStorage.getItem(MARK) ?? "";

/** @returns {void} */
export function announceLogout() {
  localStorage.setItem(MARK, `${Date.now()} ${Math.random()}`);
}

/** @returns {void} */
export function noteLogin() {
  sessionStorage.setItem(MARK, current());
}

/**
 * @param {() => void} logOut Called if another tab has logged out since this one logged in, also before this page was loaded.
 * @returns {void}
 */
export function onLogoutElsewhere(logOut) {
  const check = () => (sessionStorage.getItem(MARK) ?? current()) !== current() && logOut();
  addEventListener("storage", check);
  addEventListener("pageshow", check);
  document.addEventListener("visibilitychange", check);
  check();
}
