// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Several requests of a page often report the same thing, such as a lost quorum. They all report it
// here, so that it is shown once, at the top of the page or of the dialog.
import { createContext, Fragment, type ComponentChildren } from 'preact';
import { useContext, useLayoutEffect, useMemo } from 'preact/hooks';
import { store } from './store';

interface Report {
  id: string;
  content: ComponentChildren;
}

/** Returns a place for notices. Its keys stand for the components that report them. */
export const newNoticeBoard = () => store(new Map<symbol, Report>());

const pageBoard = newNoticeBoard();

/** The board of the page, unless a dialog provides its own because it covers the page. */
export const NoticeBoard = createContext(pageBoard);

export const useIsInDialog = () => useContext(NoticeBoard) !== pageBoard;

/** Shows children on the board while it is mounted. Of several with the same id, one is shown. */
export function PageNotice({ id, children }: { id: string; children: ComponentChildren }) {
  const board = useContext(NoticeBoard);
  const reporter = useMemo(() => Symbol(), []);
  useLayoutEffect(() => board.set(new Map(board.get()).set(reporter, { id, content: children })));
  const withdraw = () => {
    const rest = new Map(board.get());
    rest.delete(reporter);
    board.set(rest);
  };
  useLayoutEffect(() => withdraw, []);
  return null;
}

/** Renders the notices of the board. */
export function PageNotices() {
  const reports = useContext(NoticeBoard).use();
  const all = [...reports.values()];
  const distinct = all.filter((report) => all.find((first) => first.id === report.id) === report);
  return distinct.map(({ id, content }) => <Fragment key={id}>{content}</Fragment>);
}
